//! Visitors place orders in the guide's shop while its passwords, its access file and its database's certificate are changed.

use super::Guide;
use super::outages::{LONGEST_PLANNED_PAUSE, Trial};

#[test]
fn the_passwords_the_access_file_and_the_certificate_change_under_orders() {
    let Some(guide) = Guide::follow(&[]) else { return };
    let commands = &guide.commands;
    let mut trial = Trial::new(&guide);
    let _visitors = guide.start_visitors();
    guide.await_orders();
    guide.lab.sh("cp -a guide/private old");

    for (what, steps) in [
        ("the passwords are changed", &commands.change_passwords),
        ("the access file is changed", &commands.change_access_file),
        ("the certificate is changed", &commands.change_certificate),
    ] {
        trial.measure(what, LONGEST_PLANNED_PAUSE, |_| {
            guide.type_in(&format!("{}{steps}", commands.connect));
        });
    }

    let connect = |settings: &str| {
        guide.lab.try_sh(&format!(". ./profile\n{}psql -Xw \"dbname=postgres {settings}\" -c ''", commands.connect))
    };
    let old = guide.lab.folder().join("old").display().to_string();
    for (user, file) in [("postgres", "db"), ("replicator", "db-replication")] {
        connect(&format!("user={user} password=$(cat private/{file})")).unwrap();
        let refusal = connect(&format!("user={user} password=$(cat {old}/{file})")).unwrap_err();
        assert!(refusal.contains("password authentication failed"), "{refusal}");
    }
    let logins = guide.sql("SELECT usename FROM pg_user ORDER BY 1").unwrap();
    assert_eq!(logins, "postgres\nreplicator\nshop_2\n");
    let refusal = connect(&format!("sslrootcert={old}/db-crt")).unwrap_err();
    assert!(refusal.contains("certificate verify failed"), "{refusal}");
    let trusted = guide.lab.sh("cat guide/private/db-crt");
    assert_eq!(trusted.matches("BEGIN CERTIFICATE").count(), 1);
    for (service, container) in [("shop/db", "shop.db"), ("shop/web", "shop.web")] {
        for device in guide.placed(service) {
            assert_eq!(guide.on(device, &format!("docker exec {container} cat /run/secrets/db.crt")), trusted);
        }
    }
    let read = |file: &str| guide.lab.try_sh(&format!("tercet --context {file} role show pg --tenant shop"));
    read("guide/private/db-access").unwrap();
    read("old/db-access").unwrap_err();
    trial.assert_in_time();
}
