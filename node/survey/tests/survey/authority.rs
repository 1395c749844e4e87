//! Keys, certificates and revocation lists of a maker that exists only in these tests.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CustomExtension, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SignatureAlgorithm, date_time_ymd,
};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair};

pub struct Party {
    pub key: KeyPair,
    pub der: Vec<u8>,
    pub pem: String,
    params: CertificateParams,
}

impl Party {
    pub fn root(name: &str, algorithm: &'static SignatureAlgorithm) -> Self {
        let (key, params) = (KeyPair::generate_for(algorithm).unwrap(), params(name));
        let certificate = params.self_signed(&key).unwrap();
        Self { key, der: certificate.der().to_vec(), pem: certificate.pem(), params }
    }

    pub fn authority(&self, name: &str) -> Self {
        self.issue(params(name))
    }

    pub fn leaf(&self, name: &str, extensions: Vec<CustomExtension>) -> Self {
        let mut params = params(name);
        (params.is_ca, params.custom_extensions) = (IsCa::ExplicitNoCa, extensions);
        self.issue(params)
    }

    /// Valid from 2020 to the beginning of `end_year`.
    pub fn revoking(&self, revoked: &[&Self], end_year: i32) -> Vec<u8> {
        let entry = |party: &&Self| RevokedCertParams {
            serial_number: party.params.serial_number.clone().unwrap(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(end_year, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&Issuer::from_params(&self.params, &self.key)).unwrap().der().to_vec()
    }

    /// R and S, big-endian.
    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        let key = [&ECDSA_P256_SHA256_FIXED_SIGNING, &ECDSA_P384_SHA384_FIXED_SIGNING]
            .into_iter()
            .find_map(|algorithm| EcdsaKeyPair::from_pkcs8(algorithm, self.key.serialized_der(), &random).ok());
        key.unwrap().sign(&random, message).unwrap().as_ref().to_vec()
    }

    fn issue(&self, params: CertificateParams) -> Self {
        let key = KeyPair::generate_for(self.key.algorithm()).unwrap();
        let certificate = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key)).unwrap();
        Self { key, der: certificate.der().to_vec(), pem: certificate.pem(), params }
    }
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(name.as_bytes().to_vec().into());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}
