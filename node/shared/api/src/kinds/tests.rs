use super::*;

/// A valid value in the notation of files.
fn sample(ty: Type, example: Option<&str>, key: &str) -> Value {
    let text = |usual: &str| Value::from(example.unwrap_or(usual));
    match ty {
        Type::Text | Type::Checked(_) | Type::Name => text("a"),
        Type::Choice(words) => text(words[words.len() - 1]),
        Type::Bool => json!(true),
        Type::Duration => text("7s"),
        Type::Percent | Type::Fraction => text("7%"),
        Type::Time => text("2026-12-31T00:00:00Z"),
        Type::Integer | Type::Size | Type::Decimal | Type::Factor | Type::Cores | Type::Asn | Type::Port => text("7"),
        Type::Amount => text("7"),
        Type::Date => text("2026-12-31"),
        Type::Environment => json!([text("A=b")]),
        Type::Files => json!(["YQ=="]),
        // Some lists have a fixed length of four.
        Type::List(item) => json!(vec![sample(*item, example, key); 4]),
        Type::Map(item) => json!({ key: sample(*item, example, key) }),
        Type::Table(fields) => fields.iter().map(|field| (field.name, sample_of(field))).collect(),
    }
}

fn sample_of(field: &Field) -> Value {
    let key = if field.name == "regions" { "DE" } else { "country" };
    sample(field.ty, field.example.or(field.default), key)
}

fn given(kind: &Kind, file: &Value) -> Result<Spec, String> {
    file.as_object().unwrap().iter().map(|(name, value)| kind.read(name, value, &mut Vec::new())).collect()
}

fn stored(kind: &str, file: &Value) -> Result<Value, String> {
    let kind = known(kind)?;
    Ok(kind.merge(None, given(kind, file)?)?.spec.into())
}

/// Serde lists a type's fields when it meets an unknown one. `place` puts a table where these fields are.
fn assert_same_fields(kind: &Kind, fields: &[Field], place: &dyn Fn(Value) -> Value) {
    let probe = place(json!({ "?": 0 })).as_object().cloned().unwrap();
    let error = (kind.round_trip)(probe).expect_err("specs deny unknown fields");
    let mut of_type: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
    let mut described: Vec<String> = fields.iter().map(Field::wire).collect();
    of_type.sort_unstable();
    described.sort_unstable();
    assert_eq!(described, of_type, "the descriptor of {} and its type have different fields", kind.name);
    for field in fields.iter().filter(|field| !field.ty.fields().is_empty()) {
        assert_same_fields(kind, field.ty.fields(), &|table| place(json!({ field.wire(): nested(field.ty, table) })));
    }
}

fn nested(ty: Type, table: Value) -> Value {
    match ty {
        Type::List(item) => json!([nested(*item, table)]),
        Type::Map(item) => json!({ "country": nested(*item, table) }),
        _ => table,
    }
}

#[test]
fn each_kind_of_the_core_has_one_descriptor() {
    let (mut described, mut of_core) = (all().map(|kind| kind.name).collect::<Vec<_>>(), tercet_core::KINDS.to_vec());
    described.sort_unstable();
    of_core.sort_unstable();
    assert_eq!(described, of_core, "describe each new kind in this folder");
}

#[test]
fn each_descriptor_has_the_fields_of_its_rust_type() {
    all().for_each(|kind| assert_same_fields(kind, kind.fields, &|table| table));
}

#[test]
fn types_choices_and_required_fields_agree_with_the_rust_type() {
    for kind in all() {
        let full = given(kind, &sample(Type::Table(kind.fields), None, "")).expect(kind.name);
        if let Err(why) = kind.canonical(full.clone()) {
            panic!("{}: {why}; correct the field's type, or give it an example", kind.name);
        }
        for field in kind.fields {
            let (mut spec, name) = (full.clone(), format!("{}.{}", kind.name, field.name));
            spec.remove(&field.wire());
            let is_needed = kind.canonical(spec.clone()).is_err();
            // A new object may have to state a field that stored ones got by default.
            let may_lack = kind.canonical(spec.clone()).is_ok_and(|stored| !stored.contains_key(&field.wire()));
            assert!(!field.is_required || !may_lack, "{name} is optional");
            assert!(
                !is_needed || field.is_required || field.is_generated || field.default.is_some(),
                "{name} is required"
            );
            assert_eq!(field.default.is_some(), field.default_value().is_some(), "the default of {name} is invalid");
            for word in if let Type::Choice(words) = field.ty { words } else { &[] } {
                spec.insert(field.wire(), json!(word));
                assert!(kind.canonical(spec.clone()).is_ok(), "{name} does not take {word}");
            }
        }
    }
}

#[test]
fn a_default_changes_no_stored_object() {
    // `tercet agent create` has always given a new agent a weight, and stores it.
    for kind in all().filter(|kind| kind.name != "agent") {
        let full = given(kind, &sample(Type::Table(kind.fields), None, "")).unwrap();
        for field in kind.fields.iter().filter(|field| field.default.is_some()) {
            let mut spec = full.clone();
            spec.remove(&field.wire());
            let Ok(own) = kind.canonical(spec.clone()) else { continue };
            assert_eq!(kind.merge(Some(spec), Spec::new()).unwrap().spec, own, "{}.{}", kind.name, field.name);
        }
    }
}

#[test]
fn a_service_is_read_as_people_write_it() {
    let file = json!({ "Tier": "GOLD", "memory": "256 mib", "cpu": 0.5, "ports": [8080, "53:5353/UDP"],
        "env": { "PORT": "80", "EMPTY": "" }, "stop-grace": "1m30s", "minHealthyMs": 1500 });
    let expected = json!({ "tier": "gold", "memoryBytes": 256 << 20, "cpuMilli": 500, "ports": ["8080:8080", "53:5353/udp"],
        "env": ["EMPTY=", "PORT=80"], "stopGraceMs": 90_000, "minHealthyMs": 1500 });
    assert_eq!(stored("Services", &file), Ok(expected));
    assert_eq!(stored("service", &json!({ "tier": "gold", "cpu": "250m" })).unwrap()["cpuMilli"], 250);
}

#[test]
fn keywords_and_references_ignore_letter_case() {
    let tier = stored("tier", &json!({ "like": "Gold", "level": "gold-strict", "evidence": "DECLARED" }));
    assert_eq!(tier, Ok(json!({ "like": "gold", "level": "GOLD_STRICT", "evidence": "declared" })));
    let account = stored("account", &json!({ "rights": { "Shop": "Tenant_Admin" } })).unwrap();
    assert_eq!(account["rights"], json!({ "shop": "tenant-admin" }));
    let route = stored("route", &json!({ "shift": { "To": "GCP", "percent": 5 } }));
    assert_eq!(route, Ok(json!({ "shift": { "to": "gcp", "percent": 5 } })));
}

#[test]
fn errors_use_the_names_of_files_and_suggest_a_spelling() {
    for (kind, file, why) in [
        ("devise", json!({}), "`devise` is not a kind of object; did you mean `device`?"),
        ("device", json!({ "cots": 1 }), "unknown field `cots`; did you mean `cost`?"),
        ("device", json!({ "country": "US" }), "unknown field `country`; it belongs inside `declared`"),
        ("device", json!({ "cost": "cheap" }), "cost: expected a non-negative number, such as 1.5, not \"cheap\""),
        ("device", json!({ "cloud": "aws", "declared": { "asn": "x" } }), "declared.asn: \"x\" is not an AS number"),
        ("device", json!({}), "missing field `cloud`; see `tercet explain device.cloud`"),
        ("device", json!({ "cloud": "" }), "cloud: this field cannot be unset"),
        ("tier", json!({ "like": "glod" }), "like: unknown variant `glod`; did you mean `gold`?"),
        ("tier", json!({ "like": "gold", "p95": "100d" }), "p95: invalid value"),
        ("tier", json!({ "uptime": 99.9 }), "uptime: write it in percent"),
        ("zone", json!({ "records": [{ "name": "a", "type": "A" }] }), "records[0]: missing field `value`"),
        ("device", json!({ "address": "10.1.0.777" }), "address: \"10.1.0.777\" is neither an IP address"),
        ("service", json!({ "env": ["PORT: 80"] }), "env: \"PORT: 80\" is not a variable"),
        ("service", json!({ "command": "nginx -g" }), "command: expected a list"),
        ("service", json!({ "tier": "gold", "ports": [0] }), "ports[0]: \"0\" is not a port mapping"),
    ] {
        let error = stored(kind, &file).expect_err(why);
        assert!(error.starts_with(why), "{error}");
    }
    assert_eq!(known("tenant").unwrap().in_file_terms("set maxPending to 0"), "set max_pending to 0");
}

#[test]
fn an_empty_string_or_null_returns_a_field_to_its_default() {
    let queue = known("queue").unwrap();
    let before = stored("queue", &json!({ "home": "aws", "ttl": "1h", "lease": "5s", "max_bytes": "2GiB" })).unwrap();
    let unset = given(queue, &json!({ "ttl": "", "lease": null })).unwrap();
    let after = queue.merge(before.as_object().cloned(), unset).unwrap().spec;
    assert_eq!(
        (after.get("ttlMs"), &after["leaseMs"], &after["maxBytes"]),
        (None, &json!(30_000), &json!(2_u64 << 30))
    );
}

#[test]
fn stored_values_are_shown_as_files_write_them() {
    for (kind, path, value, name, text) in [
        ("role", "leaseMs", json!(1_500), "lease", "1.5s"),
        ("retention", "keepMs", json!(7_776_000_000_u64), "keep", "90d"),
        ("tenant", "maxPending", json!(5), "max_pending", "5"),
        ("account", "rights.Shop", json!("viewer"), "rights.Shop", "viewer"),
        ("service", "memoryBytes", json!(256 << 20), "memory", "256MiB"),
        ("tier", "uptimePpm", json!(999_000), "uptime", "99.9%"),
        ("tier", "fromTheFuture", json!(["a", "b"]), "fromTheFuture", "a, b"),
    ] {
        assert_eq!(known(kind).unwrap().show(path, &value), (name.into(), text.into()));
    }
}

#[test]
fn schemas_describe_files_and_stored_specs_in_their_own_notation() {
    let (file, wire) = (file_schema(), known("queue").unwrap().wire_schema());
    let lease = &file["$defs"]["queue"]["properties"]["lease"]["anyOf"][0];
    assert_eq!((&lease["type"], &lease["default"]), (&json!("string"), &json!("30s")));
    assert_eq!((&wire["properties"]["leaseMs"]["type"], &wire["required"]), (&json!("integer"), &json!(["home"])));
    assert!(file["properties"].get("alert").is_none(), "files cannot declare what the clouds write");
}

#[test]
fn a_plan_says_that_unbound_tokens_are_accepted_again() {
    let [before, after] = [true, false].map(|it| serde_json::json!({ "refuseUnboundTokens": it }));
    let id = tercet_core::declared::ObjectId::new("authentication", "cluster");
    let effects = find(&id.kind).unwrap().effects(&id, before.as_object(), after.as_object());
    assert_eq!(effects, ["the clouds accept unbound tokens again"]);
}

#[test]
fn a_private_key_in_place_of_recipients_is_never_quoted() {
    for recipients in [json!("AGE-SECRET-KEY-1QQ"), json!(["AGE-SECRET-KEY-1QQ"])] {
        let error = stored("backup-policy", &json!({ "account": "backup", "recipients": recipients })).unwrap_err();
        assert!(error.starts_with("recipients") && !error.contains("SECRET"), "{error}");
    }
}

#[test]
fn a_shorter_retention_and_a_dropped_volume_are_losses() {
    let volumes = |mounts: &[&str]| json!({ "tier": "bronze", "volumes": mounts });
    for (kind, before, after, losses) in [
        ("retention", json!(null), json!({ "keepMs": 9 }), 1),
        ("retention", json!({ "keepMs": 9 }), json!({ "keepMs": 8 }), 1),
        ("retention", json!({ "keepMs": 9 }), json!({ "keepMs": 10 }), 0),
        ("retention", json!({ "keepMs": 9 }), json!(null), 0),
        ("queue-retention", json!({ "idsMs": 9 }), json!({ "idsMs": 8 }), 1),
        ("service", volumes(&["a:/a", "b:/b"]), volumes(&["a:/a"]), 1),
        ("service", volumes(&["a:/a"]), volumes(&["a:/other", "b:/b"]), 0),
        (
            "service",
            volumes(&["a:/a"]),
            json!({ "tier": "bronze", "volumes": ["a:/a"], "disposableVolumes": ["a"] }),
            1,
        ),
        ("service", volumes(&["a:/a"]), json!({ "tier": "bronze", "volumes": ["a:/a"], "replicas": 2 }), 1),
        ("service", json!(null), json!({ "tier": "bronze", "volumes": ["a:/a"], "release": ["migrate"] }), 1),
        ("service", volumes(&["a:/a"]), json!(null), 0),
        ("secret", json!({}), json!(null), 1),
    ] {
        let id = tercet_core::declared::ObjectId::new(kind, "shop/x");
        let found = find(kind).unwrap().losses(&id, before.as_object(), after.as_object());
        assert_eq!(found.len(), losses, "{kind}: {before} to {after}");
    }
}
