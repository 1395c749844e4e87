//! Who may read and act through the dashboard.

use crate::ui::LIMIT;
use crate::ui::browser::Browser;
use crate::ui::cluster::PAGES;
use crate::ui::dashboard::{Dashboard, printed, request};
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc;
use tercet::tenants::write_secret;
use tercet_tests::config::free_addresses;
use tercet_tests::proxy::Proxy;
use tercet_tests::{Cli, Cluster};

#[test]
fn only_the_signed_in_user_reads_and_acts_and_only_with_their_own_rights() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    for tenant in ["mine", "theirs"] {
        cli.json(&["tenant", "create", tenant]);
        cli.json(&[
            "event",
            "submit",
            "--tenant",
            tenant,
            "--id",
            &format!("order-of-{tenant}"),
            "--payload",
            "1",
            "--wait",
            "sealed",
        ]);
        cli.json(&["role", "create", "primary", "--tenant", tenant]);
        let file = cluster.scratch().join("more.toml");
        for version in 1..=2 {
            let queue = format!("[[queue]]\nname = \"{tenant}/jobs\"\nhome = \"aws\"\n");
            std::fs::write(&file, format!("{queue}[[tenant]]\nname = \"{tenant}\"\nmax_pending = {version}000\n"))
                .unwrap();
            cli.json(&["apply", "-f", file.to_str().unwrap()]);
        }
    }
    let ui = Dashboard::start(&cli, &[]);
    a_link_works_once_and_the_cookie_alone_is_useless(&ui);
    other_hosts_and_origins_are_refused(&ui);
    a_viewer_sees_only_its_tenant_and_changes_nothing(&cluster);
    a_read_only_dashboard_offers_and_accepts_no_action(&cli);
    assert_eq!(cli.json(&["history", "tenant", "mine"])["objects"][0]["version"], 3, "nothing above has changed it");
    assert!(ui.confirm(ROLL_BACK, "").contains("the change is in force"));
}

const ROLL_BACK: &str = "plan?action=roll-back&kind=tenant&name=mine&to=2";

fn a_link_works_once_and_the_cookie_alone_is_useless(ui: &Dashboard) {
    let status = |url: &str, cookie: &str| request("GET", url, &[("cookie", cookie)], String::new()).status;
    assert_eq!(status(&ui.home, &ui.cookie), 200);
    assert_eq!(status(&ui.home, &format!("{}; of_another_server=café", ui.cookie)), 200);
    assert_eq!(status(&printed(&ui.process, "url", 1)[0], ""), 403);
    assert_eq!(status(&ui.home, ""), 403);
    assert_eq!(status(&format!("{}/events", ui.origin), &ui.cookie), 403);
    assert!(ui.get("").header("content-security-policy").starts_with("default-src 'none'"));
}

fn other_hosts_and_origins_are_refused(ui: &Dashboard) {
    let status = |header| request("GET", &ui.home, &[("cookie", &ui.cookie), header], String::new()).status;
    assert_eq!(status(("host", "rebound.example")), 403);
    assert_eq!(status(("origin", "https://other.example")), 403);
    let plan = ui.get(ROLL_BACK);
    for origin in ["https://other.example", "null", ""] {
        assert_eq!(ui.post(origin, plan.plan(), "").status, 403, "{origin}");
    }
    assert_eq!(ui.post(&ui.origin, &"0".repeat(64), "").status, 403);
}

fn a_viewer_sees_only_its_tenant_and_changes_nothing(cluster: &Cluster) {
    let (cli, folder) = (cluster.cli(), cluster.data_dir());
    cli.json(&["account", "create", "vera", "--right", "mine=viewer"]);
    let token = cli.json(&["token", "create", "screen", "--account", "vera"]);
    write_secret(&folder.join("vera.token"), token["token"].as_str().unwrap().as_bytes()).unwrap();
    let context = std::fs::read_to_string(folder.join("context.toml")).unwrap();
    std::fs::write(folder.join("vera.toml"), context.replace("admin.token", "vera.token")).unwrap();
    let key = folder.join("accounts/vera.key");
    let ui = Dashboard::start(&Cli::with_context(folder.join("vera.toml")), &["--account-key", key.to_str().unwrap()]);
    for (page, own) in
        [("events", "order-of-mine"), ("changes", "mine/jobs"), ("queues", "mine/jobs"), ("leaders", "mine/primary")]
    {
        ui.shows(page, own);
    }
    for page in PAGES {
        let reply = ui.get(page);
        assert!(reply.status == 200 && !reply.text.contains("theirs"), "{page}: {}: {}", reply.status, reply.text);
    }
    for page in [
        "events?tenant=theirs",
        "events?tenant=theirs&id=order-of-theirs",
        "events?tenant=theirs&id=order-of-theirs&download=certificate",
    ] {
        assert_eq!(ui.get(page).status, 403, "{page}");
    }
    assert_eq!(ui.get("changes?kind=tenant&name=theirs").status, 404);
    let plan = ui.get(ROLL_BACK).text;
    assert!(plan.contains("The clouds would refuse this") && !plan.contains("name=\"plan\""), "{plan}");

    cli.json(&["token", "revoke", "screen", "--account", "vera"]);
    assert!(!ui.shows("events?tenant=mine", "unauthenticated").contains("order-of-mine"));
}

fn a_read_only_dashboard_offers_and_accepts_no_action(cli: &Cli) {
    let ui = Dashboard::start(cli, &["--read-only"]);
    assert!(!ui.shows("changes?kind=tenant&name=mine", "Version 2").contains("plan?"));
    for reply in [ui.get(ROLL_BACK), ui.post(&ui.origin, "", "")] {
        assert!(reply.status == 403 && reply.text.contains("This dashboard is read-only"), "{}", reply.text);
    }
    assert!(cli.run(&["ui", "--public-url", "https://ops.example"]).expect(2).stderr.contains("--read-only"));
    let taken = cli.run(&["ui", "--no-open", "--listen", ui.origin.trim_start_matches("http://")]).expect(2);
    assert!(taken.stderr.contains("choose another port"), "{}", taken.stderr);
}

/// The other origin is another port of the same host, to which browsers send the same cookies.
pub fn a_page_of_another_origin_can_neither_read_nor_act(cluster: &Cluster, ui: &Dashboard, browser: &Browser) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, (sender, requests)) = (listener.local_addr().unwrap(), mpsc::channel());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let sender = sender.clone();
            std::thread::spawn(move || {
                let head = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let _ = sender.send(head.collect::<String>());
                let _ = stream.write_all(b"HTTP/1.0 200 OK\r\ncontent-type: text/html\r\n\r\n<p>other</p>");
            });
        }
    });
    browser.open(&format!("http://{address}/"));
    let heads: String = requests.try_iter().collect();
    assert!(heads.contains("GET /") && !heads.contains("tercet_session"), "{heads}");

    // Even if it knew the secret path and the token of a plan.
    let read = "return fetch(arguments[0], { credentials: 'include' }).then((it) => it.text(), () => 'refused')";
    assert_eq!(browser.run(read, &[&ui.home]), "refused");
    assert!(browser.take_errors().concat().contains("blocked by CORS policy"));
    let history = || cluster.cli().json(&["history", "tenant", "odd"]);
    let (before, plan) = (history(), ui.get("plan?action=roll-back&kind=tenant&name=odd&to=2"));
    let submit = "document.body.innerHTML = `<form method=post action=${arguments[0]}confirm><input name=plan value=${arguments[1]}>`;
        document.forms[0].submit()";
    browser.run(submit, &[&ui.home, plan.plan()]);
    browser.sees("body", "another origin are refused", LIMIT);
    assert_eq!(history(), before);
}

pub fn a_shared_screen_works_under_the_prefix_of_a_proxy(cluster: &Cluster, browser: &Browser) {
    let [listen, _] = free_addresses(Ipv4Addr::LOCALHOST.into());
    let proxy = Proxy::start(listen, false);
    let url = format!("http://{}/ops/tercet/", proxy.address);
    let arguments = ["ui", "-o", "json", "--read-only", "--listen", &listen.to_string(), "--public-url", &url];
    let process = cluster.cli().start(&arguments);
    assert_eq!(printed(&process, "url", 1), [url.as_str()]);
    browser.open(url.trim_end_matches('/'));
    browser.sees("#health", "All three clouds are healthy", LIMIT);
    browser.activate("Events");
    browser.sees("h1", "Events", LIMIT);
    cluster.submit("aws", "on-the-wall", &json!(1)).ok();
    browser.sees("tbody", "on-the-wall", LIMIT);
    assert_eq!(
        browser.run("return [location.pathname, getComputedStyle(app).display]", &[]),
        json!(["/ops/tercet/events", "grid"])
    );
    // A proxy that strips its prefix.
    assert!(request("GET", &format!("http://{listen}/events"), &[], String::new()).text.contains("on-the-wall"));
    // Leaves no tab that polls a closed port.
    browser.open("about:blank");
}

#[test]
fn idle_connections_do_not_displace_the_one_that_has_just_signed_in() {
    let cluster = Cluster::small();
    let ui = Dashboard::start(&cluster.cli(), &[]);
    let connect = || TcpStream::connect(&ui.origin["http://".len()..]).unwrap();
    let status_of = |connection: &mut BufReader<TcpStream>, path: &str| {
        write!(connection.get_mut(), "GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", &ui.origin["http://".len()..]).unwrap();
        let head = Vec::from_iter(connection.lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        head.first().cloned().unwrap_or_default()
    };

    let mut browser = BufReader::new(connect());
    assert_eq!(status_of(&mut browser, &ui.second_link()[ui.origin.len()..]), "HTTP/1.1 303 See Other");

    // The dashboard closes the oldest anonymous connection first.
    let mut idle = Vec::from_iter((0..300).map(|_| connect()));
    idle[0].set_read_timeout(Some(LIMIT)).unwrap();
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0);
    assert_eq!(status_of(&mut browser, "/"), "HTTP/1.1 403 Forbidden");
}
