use super::{Shop, assert_in_order};

pub fn shares_have_reasons_and_can_be_shifted(shop: &Shop) {
    assert_in_order(&shop.admin.shows("traffic", "www-gcp"), &["www-aws", "50%", "by weight", "www-gcp", "50%"]);
    let near = shop.admin.get("traffic?from=198.51.100.7").text;
    assert_in_order(&near, &["www-aws", "another one is nearer", "www-gcp", "100%"]);
    let typo = shop.admin.get("traffic?from=%3Cscript%3Ealert").text;
    assert!(
        typo.contains("The address is ignored") && typo.contains("www-gcp") && !typo.contains("<script>alert"),
        "{typo}"
    );
    for dashboard in [&shop.viewer, &shop.outsider] {
        assert!(!dashboard.shows("traffic", "Your tenants have no routes").contains("www.shop.example"));
    }

    let shift = |percent: &str, to: &str| format!("plan?action=shift&host=www.shop.example&percent={percent}&to={to}");
    for plan in [shift("101", "aws"), shift("", "aws"), shift("20", "azure")] {
        assert_eq!(shop.admin.get(&plan).status, 400, "{plan}");
    }
    shop.only_the_administrator_may(&shift("20", "aws"));
    shop.admin.confirm(&shift("+20+%25", "aws"), "");
    assert_in_order(&shop.admin.shows("traffic", "20% shifted to aws"), &["www-aws", "20%", "www-gcp", "80%"]);

    let release = "plan?action=release&host=www.shop.example";
    shop.only_the_administrator_may(release);
    assert_eq!(shop.outsider.get(release).status, 403);
    shop.admin.confirm(release, "");
    assert!(!shop.admin.shows("traffic", "shares the visitors by weight").contains("shifted to"));
}
