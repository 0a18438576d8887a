//! Evaluates the certificate policies of a path (RFC 5280, 6.1), with Java's default parameters.
//!
//! Every policy is acceptable, so it matters only whether some policy is valid for the whole path. The last level of
//! the RFC's policy tree is enough to decide that. Its size is bounded by the number of policies and mappings in the
//! path.

use std::collections::HashSet;

use x509_parser::extensions::{ParsedExtension, PolicyInformation};
use x509_parser::prelude::X509Certificate;

use crate::name;

/// The encoded identifier of `anyPolicy`, 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The policy state of a path, after its certificates have been added from the root down to some point.
///
/// Each counter is the number of further certificates after which its rule takes effect.
pub(super) struct Policies<'c> {
    /// The policies that the next certificate can continue. Once the set is empty, it stays empty.
    expected: HashSet<&'c [u8]>,
    /// The RFC's `explicit_policy`. At 0, the path must have a valid policy.
    require_policy: u32,
    /// The RFC's `policy_mapping`. At 0, a mapped policy is dropped instead of replaced.
    inhibit_mapping: u32,
    /// The RFC's `inhibit_anyPolicy`. At 0, `anyPolicy` in a certificate no longer continues the expected policies.
    inhibit_any: u32,
}

/// Whether `inhibit_any` applies to a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CertificateKind {
    Ordinary,
    /// An authority has issued it to itself, to change its key. It is exempt.
    Rollover,
}

impl<'c> Policies<'c> {
    /// Returns the state below a root, whose own extensions are ignored.
    pub(crate) fn new() -> Policies<'c> {
        let never = u32::MAX;
        Policies {
            expected: [ANY_POLICY].into(),
            require_policy: never,
            inhibit_mapping: never,
            inhibit_any: never,
        }
    }

    /// Adds the next authority on the way from the root to the peer. The error describes the rule that it violates.
    pub(crate) fn add_authority(&mut self, authority: &'c X509Certificate<'_>) -> Result<(), &'static str> {
        let kind = if name::is_self_issued(authority) {
            CertificateKind::Rollover
        } else {
            CertificateKind::Ordinary
        };
        self.keep_listed(authority, kind)?;
        self.apply_mappings(authority)?;
        self.check_required()?;
        self.update_counters(authority);
        Ok(())
    }

    /// Adds the peer's certificate, which ends the path. The error describes the rule that it violates.
    pub(crate) fn add_peer(&mut self, peer: &'c X509Certificate<'_>) -> Result<(), &'static str> {
        self.keep_listed(peer, CertificateKind::Ordinary)?;
        self.update_counters(peer);
        self.check_required()
    }

    fn check_required(&self) -> Result<(), &'static str> {
        if self.require_policy == 0 && self.expected.is_empty() {
            return Err("has no policy that satisfies the policyConstraints in its chain");
        }
        Ok(())
    }

    /// Keeps the expected policies that the certificate lists.
    fn keep_listed(&mut self, certificate: &'c X509Certificate<'_>, kind: CertificateKind) -> Result<(), &'static str> {
        if self.expected.is_empty() {
            return Ok(());
        }
        let found = certificate
            .iter_extensions()
            .find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::CertificatePolicies(listed) => Some((&listed[..], extension.critical)),
                _ => None,
            });
        let (listed, is_critical) = found.unwrap_or_default();

        let is_qualified = |policy: &PolicyInformation<'_>| {
            policy.policy_id.as_bytes() != ANY_POLICY && policy.policy_qualifiers.iter().flatten().next().is_some()
        };
        if is_critical && listed.iter().any(is_qualified) {
            return Err("has critical certificatePolicies with qualifiers");
        }

        let mut valid: HashSet<_> = listed.iter().map(|policy| policy.policy_id.as_bytes()).collect();
        let lists_any = valid.remove(ANY_POLICY);
        let keeps_all = lists_any && (self.inhibit_any > 0 || kind == CertificateKind::Rollover);
        valid.retain(|policy| self.is_expected(policy));
        if keeps_all {
            valid.extend(&self.expected);
        }
        self.expected = valid;
        Ok(())
    }

    /// Applies an authority's `policyMappings`. Like Java, it ignores them if no policy is left.
    fn apply_mappings(&mut self, authority: &'c X509Certificate<'_>) -> Result<(), &'static str> {
        if self.expected.is_empty() {
            return Ok(());
        }
        let Ok(Some(extension)) = authority.policy_mappings() else {
            return Ok(());
        };

        let mut pairs = Vec::new();
        for mapping in &extension.value.mappings {
            let from = mapping.issuer_domain_policy.as_bytes();
            let to = mapping.subject_domain_policy.as_bytes();
            if from == ANY_POLICY || to == ANY_POLICY {
                return Err("has policyMappings from or to anyPolicy");
            }
            pairs.push((from, to));
        }

        pairs.retain(|(from, _)| self.is_expected(from));
        for (from, _) in &pairs {
            self.expected.remove(from);
        }
        if self.inhibit_mapping > 0 {
            self.expected.extend(pairs.iter().map(|(_, to)| *to));
        }
        Ok(())
    }

    /// Advances the counters past a certificate, and lowers them to its own limits.
    fn update_counters(&mut self, certificate: &X509Certificate<'_>) {
        if !name::is_self_issued(certificate) {
            self.require_policy = self.require_policy.saturating_sub(1);
            self.inhibit_mapping = self.inhibit_mapping.saturating_sub(1);
            self.inhibit_any = self.inhibit_any.saturating_sub(1);
        }

        if let Ok(Some(constraints)) = certificate.policy_constraints() {
            if let Some(limit) = constraints.value.require_explicit_policy {
                self.require_policy = self.require_policy.min(limit);
            }
            if let Some(limit) = constraints.value.inhibit_policy_mapping {
                self.inhibit_mapping = self.inhibit_mapping.min(limit);
            }
        }
        // RFC 5280 requires this extension to be critical, and Java ignores it otherwise.
        if let Ok(Some(inhibit)) = certificate.inhibit_anypolicy()
            && inhibit.critical
        {
            self.inhibit_any = self.inhibit_any.min(inhibit.value.skip_certs);
        }
    }

    fn is_expected(&self, policy: &[u8]) -> bool {
        self.expected.contains(policy) || self.expected.contains(ANY_POLICY)
    }
}
