//! The nodes, tenants and tokens of the cluster as of an applied entry. Requests are checked against them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_core::{
    AuthorityRow, JoinTokenRow, NodeRole, NodeRow, NodeStanding, Person, RunAs, SandboxLevel, SecretsKeyRow,
    State, TaskDefaults, TenantId, TokenPerson, TokenRow, TrustPolicyRow,
};
use grey_proof::Digest;

/// The number of the first server: every log begins with it as the only voter.
pub const FOUNDER: u64 = 1;

/// The leadership as this server sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Role {
    /// Whether this server leads.
    pub leads: bool,
    /// The number of the leader; 0 if it is unknown.
    pub leader: u64,
}

/// A tenant as requests need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantEntry {
    pub id: TenantId,
    /// Defaults for the options that a task leaves unset.
    pub defaults: TaskDefaults,
    /// The least isolation of its tasks: its own setting or the cluster's, whichever is higher.
    pub least_isolation: SandboxLevel,
    /// Share relative to other tenants, in thousandths.
    pub weight_milli: u32,
    /// Whether submissions of the tenant are refused.
    pub suspended: bool,
    pub enforces_ownership: bool,
}

/// The address and the key of another server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerPlace {
    pub number: u64,
    /// Host and port.
    pub address: String,
    /// SHA-256 of its TLS key's SubjectPublicKeyInfo.
    pub tls_key: Digest,
}

/// The reasons for a node to renew its certificate before half of its lifetime.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RenewalCall {
    /// The current issuing key. Certificates by earlier ones are replaced.
    pub issuer: Option<Digest>,
    /// Whether the node's tier rests on an earlier trust policy.
    pub appraisal_outdated: bool,
}

/// The nodes, tenants and tokens of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MembershipView {
    pub feature_level: u16,
    pub has_public_queue: bool,
    /// Tenants by name.
    pub tenants: BTreeMap<String, TenantEntry>,
    /// Tokens of the client API by the digests of their secrets; some may have expired.
    pub tokens: BTreeMap<Digest, TokenRow>,
    /// Certificates of issuing keys, as far as the state has them.
    pub issuers: Vec<Vec<u8>>,
    /// The current issuing key, if the state names one.
    pub authority: Option<AuthorityRow>,
    /// The key of the tenants' secrets, if there are any.
    pub secrets_key: Option<SecretsKeyRow>,
    /// The key that replaces it, during a replacement.
    pub next_secrets_key: Option<SecretsKeyRow>,
    /// The login name behind each token that a login has made.
    pub logins: BTreeMap<Digest, String>,
    /// The persons that the state stores for tokens.
    pub token_persons: BTreeMap<Digest, TokenPerson>,
    /// The Unix users of tokens, also of those of logins.
    users: BTreeMap<Digest, RunAs>,
    pub partitions: Vec<Arc<grey_core::Partition>>,
    tenant_names: BTreeMap<TenantId, Arc<str>>,
    /// Tenants by their aliases in lower case.
    aliases: BTreeMap<String, TenantId>,
    /// The further tenants of people.
    pub members: BTreeMap<grey_core::Person, Vec<TenantId>>,
    nodes: BTreeMap<Digest, NodeRow>,
    by_tls_key: BTreeMap<Digest, Digest>,
    /// The nodes that are servers. Every worker asks for them every few seconds.
    server_nodes: Vec<Digest>,
    join_tokens: BTreeMap<Digest, JoinTokenRow>,
    /// Nodes whose evidence was last appraised under an earlier trust policy.
    outdated_appraisals: BTreeSet<Digest>,
}

impl MembershipView {
    /// Whether it names the keys that the secrets need. Secret variables come and go with their jobs.
    pub fn has_secrets_keys_of(&self, state: &State) -> bool {
        let in_use = |row: Option<&SecretsKeyRow>| row.map(|row| (row.id, row.secrets > 0));
        in_use(self.secrets_key.as_ref()) == in_use(state.secrets_key())
            && (self.secrets_key.is_none()
                || in_use(self.next_secrets_key.as_ref()) == in_use(state.next_secrets_key()))
    }

    /// Reads the view from a state.
    pub fn of(state: &State) -> MembershipView {
        let policy = state.trust_policy().map_or(Digest::ZERO, TrustPolicyRow::digest);
        let appraised_under = |node: &Digest| state.appraisal_of(node).map_or(Digest::ZERO, |row| row.policy);
        let outdated = state.nodes().map(|row| row.node).filter(|node| appraised_under(node) != policy);
        let mut view = MembershipView {
            outdated_appraisals: outdated.collect(),
            members: state.members().map(|(person, tenants)| (person.clone(), tenants.clone())).collect(),
            tokens: state.tokens().map(|row| (row.id, row.clone())).collect(),
            logins: state.logins().clone(),
            token_persons: state.token_persons().clone(),
            users: state
                .tokens()
                .filter_map(|row| Some((row.id, state.run_as_of(&state.person_of(&row.id))?.clone())))
                .collect(),
            issuers: state.issuers().map(<[u8]>::to_vec).collect(),
            authority: state.issuing_authority().cloned(),
            feature_level: state.feature_level(),
            has_public_queue: state.has_public_queue(),
            partitions: state.partitions().cloned().collect(),
            secrets_key: state.secrets_key().copied(),
            next_secrets_key: state.next_secrets_key().copied(),
            join_tokens: state.join_tokens().map(|row| (row.id, row.clone())).collect(),
            ..MembershipView::of_nodes(state.nodes().cloned())
        };
        for id in state.tenants().keys() {
            view.add_tenant(state, *id);
        }
        view
    }

    /// Adds a tenant of a state. A new one changes nothing else.
    pub fn add_tenant(&mut self, state: &State, id: TenantId) {
        let Some(tenant) = state.tenants().get(&id) else { return };
        let entry = TenantEntry {
            id,
            defaults: tenant.defaults,
            least_isolation: state.least_isolation(id),
            weight_milli: tenant.weight_milli,
            suspended: tenant.suspended,
            enforces_ownership: state.enforces_ownership(Some(id)),
        };
        self.tenants.insert(tenant.name.as_ref().to_owned(), entry);
        self.tenant_names.insert(id, tenant.name.clone());
        self.aliases.extend(state.aliases_of(id).iter().map(|alias| (alias.to_ascii_lowercase(), id)));
    }

    /// A view without tenants and tokens.
    pub fn of_nodes(rows: impl IntoIterator<Item = NodeRow>) -> MembershipView {
        let nodes: BTreeMap<Digest, NodeRow> = rows.into_iter().map(|row| (row.node, row)).collect();
        let by_tls_key = nodes.values().map(|row| (row.tls_key, row.node)).collect();
        let servers = nodes.values().filter(|row| row.role == NodeRole::Server);
        let server_nodes = servers.map(|row| row.node).collect();
        MembershipView { nodes, by_tls_key, server_nodes, ..MembershipView::default() }
    }

    /// The tenant that a client means by a name or an alias, in any letter case.
    pub fn tenant_called(&self, name: &str) -> Option<&TenantEntry> {
        self.tenants.get(name).or_else(|| {
            let name = name.to_ascii_lowercase();
            let aliased = self.aliases.get(&name).and_then(|id| self.tenant_names.get(id));
            self.tenants.get(aliased.map_or(name.as_str(), |name| &**name))
        })
    }

    /// Whether only its owner and the administrators may change a job of a tenant.
    pub fn enforces_ownership(&self, tenant: TenantId) -> bool {
        let entry = self.tenant_names.get(&tenant).and_then(|name| self.tenants.get(&**name));
        entry.is_some_and(|entry| entry.enforces_ownership)
    }

    /// The tenants of which the bearer of a token is a member.
    pub fn further_tenants(&self, token: &Digest) -> &[TenantId] {
        self.members.get(&self.person_of(token)).map_or(&[], Vec::as_slice)
    }

    pub fn login_of(&self, token: &Digest) -> Option<&str> {
        self.logins.get(token).map(String::as_str)
    }

    pub(crate) fn person_of(&self, token: &Digest) -> Person {
        self.login_of(token).map_or(Person::Token(*token), |name| Person::Login(name.to_owned()))
    }

    /// The Unix user of the holder of a token.
    pub fn run_as_of(&self, token: &Digest) -> Option<RunAs> {
        self.users.get(token).cloned()
    }

    /// The name of a tenant, or its number if it is unknown.
    pub fn tenant_name(&self, id: TenantId) -> String {
        self.tenant_names.get(&id).map_or_else(|| id.to_string(), ToString::to_string)
    }

    /// All nodes; none in a cluster of one process.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRow> {
        self.nodes.values()
    }

    pub fn node(&self, node: &Digest) -> Option<&NodeRow> {
        self.nodes.get(node)
    }

    /// The node with a TLS key, by the digest of its SubjectPublicKeyInfo.
    pub fn node_of_key(&self, tls_key: &Digest) -> Option<&NodeRow> {
        self.nodes.get(self.by_tls_key.get(tls_key)?)
    }

    /// Why a node has to renew its certificate before half of its lifetime.
    pub fn renewal_call(&self, node: &Digest) -> RenewalCall {
        RenewalCall { issuer: self.issuer(), appraisal_outdated: self.outdated_appraisals.contains(node) }
    }

    /// A join token that was not used; it may have expired.
    pub fn join_token(&self, id: &Digest) -> Option<&JoinTokenRow> {
        self.join_tokens.get(id)
    }

    /// All nodes that are not blocked, even if their certificates have expired: a worker that was off for longer than
    /// its certificate is valid returns and renews it first.
    pub fn trusted_nodes(&self) -> impl Iterator<Item = &NodeRow> {
        self.nodes.values().filter(|row| row.standing != NodeStanding::Blocked)
    }

    /// The digest of the current issuing key's certificate, if the state names one.
    pub fn issuer(&self) -> Option<Digest> {
        self.authority.as_ref()?.current.as_ref().map(|current| current.issuer)
    }

    /// Whether a server may have the issuing key. Servers that are leaving may not.
    pub fn may_have_authority(&self, server: u64) -> bool {
        let row = self.nodes.values().find(|row| row.server == Some(server));
        row.is_some_and(|row| row.standing == NodeStanding::Admitted)
    }

    /// The servers that are not blocked.
    pub fn servers(&self) -> impl Iterator<Item = ServerPlace> {
        let rows = self.server_nodes.iter().filter_map(|node| self.nodes.get(node));
        rows.filter(|row| row.standing != NodeStanding::Blocked).filter_map(|row| {
            let (address, tls_key) = (row.address.clone(), row.tls_key);
            Some(ServerPlace { number: row.server?, address, tls_key })
        })
    }

    /// The numbers of the servers that neither leave nor are blocked, ascending.
    pub fn admitted_servers(&self) -> Vec<u64> {
        let admitted = self.trusted_nodes().filter(|row| row.standing == grey_core::NodeStanding::Admitted);
        let mut numbers: Vec<u64> = admitted.filter_map(|row| row.server).collect();
        numbers.sort_unstable();
        numbers
    }
}
