//! Decoding of request bodies. tests/tests/kubernetes.rs tests elections on a real cluster.

use tercet_kubernetes::Lease;

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// A PUT of kube-controller-manager 1.34.
const CAPTURED: &str = "6b3873000a1f0a16636f6f7264696e6174696f6e2e6b38732e696f2f763112054c65617365126c0a1c0a0473686f7012001a07\
    64656661756c7422002a0032013738004200124c0a2a7765622d315f38306166323865312d356262642d343334622d386235662d6136656365376466\
    36393464100f1a0c088f87e0d90610e897b4d901220c088f87e0d90610e897b4d90128011a002200";

fn refusal(content_type: &str, body: &[u8]) -> u16 {
    Lease::decode(content_type, body).unwrap_err().reason.code().as_u16()
}

#[test]
fn a_lease_is_the_same_in_protobuf_and_json() {
    let json = r#"{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": "shop", "namespace": "default", "resourceVersion": "7", "creationTimestamp": null},
        "spec": {"holderIdentity": "web-1_80af28e1-5bbd-434b-8b5f-a6ece7df694d", "leaseDurationSeconds": 15,
            "renewTime": "2027-01-01T19:50:39.455937+00:00", "leaseTransitions": 1}}"#;
    let lease = Lease::decode(PROTOBUF, &hex::decode(CAPTURED).unwrap()).unwrap();
    assert_eq!(lease.spec.lease_duration_seconds, Some(15));
    assert_eq!(lease, Lease::decode("application/json; charset=utf-8", json.as_bytes()).unwrap());
}

#[test]
fn a_truncated_renewal_never_becomes_a_release() {
    let body = hex::decode(CAPTURED).unwrap();
    let whole = Lease::decode(PROTOBUF, &body).unwrap();
    for lease in (0..body.len()).filter_map(|length| Lease::decode(PROTOBUF, &body[..length]).ok()) {
        assert!(lease == whole || lease.metadata.name.is_empty(), "{lease:?}");
    }
}

#[test]
fn a_body_that_is_no_lease_is_refused() {
    let huge_length = b"k8s\0\x12\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    let endless_varint = b"k8s\0\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff";
    let number_as_holder = b"k8s\0\x12\x04\x12\x02\x08\x01";
    for body in [&b"{}"[..], huge_length, endless_varint, number_as_holder] {
        assert_eq!(refusal(PROTOBUF, body), 400, "{body:?}");
    }
    for body in ["", r#"{"kind": "Pod"}"#, r#"{"spec": {"leaseDurationSeconds": 4294967311}}"#] {
        assert_eq!(refusal("", body.as_bytes()), 400, "{body}");
    }
    assert_eq!(refusal("application/yaml", b"kind: Lease"), 415);
    assert_eq!(refusal(PROTOBUF, &vec![0; 1 << 20]), 413);
}
