//! Chains of a leaf and two intermediates, with one edit each. The client decides whether an edit
//! is harmful.

use portcullis_base::pem;
use portcullis_testing::certificates::PemPair;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints,
};
use time::{Duration, OffsetDateTime};

pub type Ca = CertifiedIssuer<'static, KeyPair>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Position {
    Leaf,
    Lower,
    Upper,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Edit {
    Expired,
    Early,
    NoCa,
    PathLengthZero,
    OnlyListSigning,
    OnlyClients,
    OnlyServers,
    CriticalExtension,
    OtherExtension,
    PermitsOthers,
    PermitsOwn,
    ExcludesOwn,
    BadSignature,
    LeftOut,
    NoConstraints,
    SubjectOfIssuer,
    OtherIssuerSerial,
}

pub fn all_edits() -> impl Iterator<Item = (Edit, Position)> {
    use Edit::*;
    let of_all = [
        Expired,
        Early,
        OnlyListSigning,
        OnlyClients,
        OnlyServers,
        CriticalExtension,
        OtherExtension,
        BadSignature,
    ];
    let of_cas = [
        NoConstraints,
        NoCa,
        PathLengthZero,
        PermitsOthers,
        PermitsOwn,
        ExcludesOwn,
        LeftOut,
    ];
    let above = of_all
        .into_iter()
        .chain(of_cas)
        .flat_map(|edit| [(edit, Position::Lower), (edit, Position::Upper)]);
    let of_leaf = of_all
        .into_iter()
        .chain([SubjectOfIssuer, OtherIssuerSerial]);
    above.chain(of_leaf.map(|edit| (edit, Position::Leaf)))
}

pub fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.use_authority_key_identifier_extension = true;
    params
}

pub fn root(name: &str) -> Ca {
    Ca::self_signed(
        ca_params(name),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap()
}

/// Builds a chain for `host`, which must be below `example`.
pub fn chain(root: &Ca, host: &str, edit: Option<(Edit, Position)>) -> PemPair {
    let edit_at = |position| edit.filter(|(_, at)| *at == position).map(|(edit, _)| edit);
    let issue = |position, mut params, issuer: &Ca| {
        apply(edit_at(position), &mut params);
        let issued = Ca::signed_by(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            issuer,
        )
        .unwrap();
        let mut der = issued.der().to_vec();
        match edit_at(position) {
            Some(Edit::LeftOut) => return (issued, String::new()),
            Some(Edit::BadSignature) => *der.last_mut().unwrap() ^= 1,
            _ => {}
        }
        (issued, pem::encode("CERTIFICATE", &der))
    };

    let (upper, upper_pem) = issue(Position::Upper, ca_params(&format!("upper {edit:?}")), root);
    let (lower, lower_pem) = issue(
        Position::Lower,
        ca_params(&format!("lower {edit:?}")),
        &upper,
    );
    let (leaf, leaf_pem) = issue(
        Position::Leaf,
        CertificateParams::new([host.to_owned()]).unwrap(),
        &lower,
    );
    PemPair {
        leaf_pem,
        chain_pem: lower_pem + &upper_pem,
        key_pem: leaf.key().serialize_pem(),
    }
}

fn apply(edit: Option<Edit>, params: &mut CertificateParams) {
    let Some(edit) = edit else { return };
    let constraints = |permitted: &[&str], excluded: &[&str]| {
        let trees = |names: &[&str]| {
            names
                .iter()
                .map(|name| GeneralSubtree::DnsName(name.to_string()))
                .collect()
        };
        Some(NameConstraints {
            permitted_subtrees: trees(permitted),
            excluded_subtrees: trees(excluded),
        })
    };

    match edit {
        Edit::Expired => params.not_after = OffsetDateTime::now_utc() - Duration::DAY,
        Edit::Early => params.not_before = OffsetDateTime::now_utc() + Duration::DAY,
        Edit::NoCa => params.is_ca = IsCa::ExplicitNoCa,
        Edit::PathLengthZero => params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)),
        Edit::OnlyListSigning => params.key_usages = vec![KeyUsagePurpose::CrlSign],
        Edit::OnlyClients => params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
        Edit::OnlyServers => params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
        Edit::CriticalExtension | Edit::OtherExtension => {
            let mut extension =
                CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 32473, 1], vec![5, 0]);
            extension.set_criticality(edit == Edit::CriticalExtension);
            params.custom_extensions.push(extension);
        }
        Edit::PermitsOthers => params.name_constraints = constraints(&["internal"], &[]),
        Edit::PermitsOwn => params.name_constraints = constraints(&["example"], &[]),
        Edit::ExcludesOwn => params.name_constraints = constraints(&[], &["example"]),
        Edit::NoConstraints => {
            params.is_ca = IsCa::NoCa;
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        }
        Edit::SubjectOfIssuer => params.distinguished_name.push(
            DnType::CommonName,
            format!("lower {:?}", Some((edit, Position::Leaf))),
        ),
        Edit::OtherIssuerSerial => {
            params
                .custom_extensions
                .push(CustomExtension::from_oid_content(
                    &[2, 5, 29, 35],
                    vec![0x30, 3, 0x82, 1, 7],
                ))
        }
        Edit::BadSignature | Edit::LeftOut => {}
    }
}
