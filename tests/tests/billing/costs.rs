//! Providers' bills and price tables become costs, which only administrators see.

use crate::billing::{billing_cluster, write};
use serde_json::json;
use tercet::tenants::write_secret;
use tercet_tests::Cli;

const BILL: &str = "BilledCost,BillingAccountId,BillingCurrency,BillingPeriodStart,ProviderName,ServiceName
7.00000000001,42,USD,2023-11-01T00:00:00Z,AWS,Amazon EC2
7.00000000001,42,USD,2023-11-01T00:00:00Z,AWS,Amazon EC2
-0.5,42,USD,2023-11-01T00:00:00Z,AWS,Amazon S3
";
const TABLE: &str = r#"{
  "gpt-4o": {"litellm_provider": "openai", "input_cost_per_token": 2.5e-06, "output_cost_per_token": 1e-05},
  "new/model:1": {"litellm_provider": "other", "input_cost_per_token": 3e-07, "output_cost_per_token": 1.5e-06}
}"#;
const PRICES: &str = "price = [
  { name = 'any-input', meter = 'input-tokens', price = '0', from = '2023-11-01' },
  { name = 'any-output', meter = 'output-tokens', price = '0', from = '2023-11-01' },
]";

#[test]
fn bills_count_once_and_stand_beside_the_cost_of_usage() {
    let cluster = billing_cluster();
    let cli = cluster.cli();
    let billed = || cli.json(&["cost", "show"])["totals"]["USD"]["billedCost"].clone();
    let (bill, copy) = (write(&cluster, "bill.csv", BILL), write(&cluster, "copy.csv", BILL));
    cli.run(&["cost", "import", &bill]).ok();
    assert_eq!(cli.json(&["cost", "import", &bill, &copy])["unchanged"], 1);
    assert_eq!(billed(), "13.50000000002");

    let repriced = write(&cluster, "repriced.csv", BILL.replace("-0.5,", "-0.6,"));
    assert!(cli.run(&["cost", "import", &repriced]).expect(3).stderr.contains("13.50000000002 -> 13.40000000002 USD"));
    assert!(cli.run(&["cost", "import", &bill, &repriced, "--replace"]).expect(3).stderr.contains("--count-again"));
    let renamed = write(&cluster, "renamed.csv", BILL.replace(",AWS,", ",Amazon,"));
    assert!(cli.run(&["cost", "import", &renamed]).expect(3).stderr.contains("if the provider was renamed"));
    let damaged = write(&cluster, "damaged.csv", BILL.replace("-0.5,", "#VALUE!,"));
    assert!(cli.run(&["cost", "import", &damaged, "--replace"]).expect(3).stderr.contains("nothing was replaced"));
    let versions = ["10", "9.5"].map(|cost| {
        let header = "BilledCost,BillingCurrency,BillingPeriodStart,ChargePeriodStart,ProviderName,ResourceId";
        write(&cluster, &format!("{cost}.csv"), format!("{header}\n{cost},USD,2023-11-01,2023-11-20,GCP,vm-1\n"))
    });
    assert!(cli.run(&["cost", "import", &versions[0], &versions[1]]).expect(3).stderr.contains("--count-again"));
    assert_eq!(billed(), "13.50000000002");
    let header = BILL.lines().next().unwrap();
    let delta = format!("{header},ChargeClass\n-1,42,USD,2023-11-01T00:00:00Z,AWS,Amazon S3,Correction\n");
    let refused = cli.run(&["cost", "import", &write(&cluster, "delta.csv", delta), "--replace"]).expect(3);
    assert!(refused.stderr.contains("only corrections"), "{refused:?}");
    cli.run(&["cost", "import", &write(&cluster, "empty.csv", header)]).ok();
    let seller = write(&cluster, "seller.csv", format!("{header}\n9,42,USD,2023-11-01T00:00:00Z,Seller,Licence\n"));
    cli.run(&["cost", "import", &bill, &seller]).ok();
    assert_eq!(billed(), "22.50000000002");

    // The restated month has neither S3 nor the seller.
    let restated =
        write(&cluster, "restated.csv", BILL.replace("-0.5,42,USD,2023-11-01T00:00:00Z,AWS,Amazon S3\n", ""));
    assert!(cli.run(&["cost", "import", &restated]).expect(3).stderr.contains("--replace"));
    cli.run(&["cost", "import", &restated, "--replace"]).ok();
    assert_eq!(billed(), "14.00000000002");

    cli.run(&["apply", "-f", &write(&cluster, "prices.toml", PRICES)]).ok();
    let litellm =
        ["cost", "litellm", &write(&cluster, "table.json", TABLE), "--model", "gpt-4o", "--provider", "other"];
    assert_eq!(cli.json(&litellm)["objects"].as_array().unwrap().len(), 2, "gpt-4o has these costs already");
    assert_eq!(cli.json(&litellm)["objects"], json!([]));
    let usage = "date,customer,model,ContextTokens,GeneratedTokens\n2023-11-16,code,new/model:1,1000,10\n";
    cli.run(&["usage", "import", "--yes", &write(&cluster, "usage.csv", usage)]).ok();
    let usage = &cli.json(&["cost", "show", "--month", "2023-11"])["usage"];
    assert_eq!((&usage[0]["provider"], &usage[0]["cost"]), (&json!("other"), &json!("0.000315")), "{usage}");

    let account = "account = [{ name = 'ann', rights = { default = 'tenant-admin' } }]";
    cli.run(&["apply", "-f", &write(&cluster, "ann.toml", account)]).ok();
    let (data, token) = (cluster.data_dir(), cli.json(&["token", "create", "laptop", "--account", "ann"]));
    write_secret(&data.join("ann.token"), token["token"].as_str().unwrap().as_bytes()).unwrap();
    let context = std::fs::read_to_string(data.join("context.toml")).unwrap();
    std::fs::write(data.join("ann.toml"), context.replace("admin.token", "ann.token")).unwrap();
    let (ann, key) = (Cli::with_context(data.join("ann.toml")), data.join("accounts/ann.key"));
    assert!(cli.json(&["get", "bill"]).to_string().contains("14.00000000002"));
    // She cannot read the meters, and still imports her tenant's usage.
    let more =
        write(&cluster, "more.csv", "date,customer,model,ContextTokens,GeneratedTokens\n2023-10-01,code,m,1,1\n");
    let imported = ann.json(&["usage", "import", "--yes", &more, "--type", "llm.request"]);
    assert!(imported["new"] == 1 && imported["cut"].is_u64(), "{imported}");
    for asked in [&["cost", "show", "--month", "2023-11"][..], &["get", "bill"]] {
        let seen = ann.run(&[asked, &["-o", "json"]].concat()).text();
        assert!(!seen.contains("14.0") && !seen.contains("0.000315"), "{seen}");
    }
    assert_ne!(ann.run(&["cost", "import", &bill, "--replace", "--account-key", key.to_str().unwrap()]).code, 0);
    assert_eq!(billed(), "14.00000000002");
}
