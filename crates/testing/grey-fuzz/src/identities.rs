//! Targets for membership and permissions: commands that change them, and the documents that nodes and users present.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use grey_core::{
    AdmitNode, AppraiseNode, AttemptId, BlobReference, Command, CordonNode, CreateJoinToken,
    CreateLoginToken, CreateTenant, CreateToken, DeclareOff, DeleteContent, DisconnectSetting, EnrolFounder,
    Entry, Epoch, ExecEvent, FinishSecretsKey, ForgetNode, JobId, JoinTokenRow, LockSecrets, LoginNonce,
    MeterStorage, NewNode, NodeAppraisal, NodeRole, NodeStanding, NodeVersion, QuotaResource,
    RaiseFeatureLevel, RateLimit, RecordExec, RecordRefusals, RecordUpload, RecordWebhooks, Recover,
    RecoverySource, ReencryptSecrets, ReencryptedSecret, Refusals, ReleaseStorage, RemoveSecret, RenewNode,
    ReplaceSecretsKey, Requester, Retained, RevokeJoinToken, RevokeToken, SandboxLevel, SealedSecret,
    SetDisconnect, SetEntering, SetIsolation, SetIssuingAuthority, SetNetwork, SetNodeAddress,
    SetNodeStanding, SetNodeVersion, SetPrices, SetQuotaCaps, SetResourceQuota, SetRetention, SetSecret,
    SetServiceHalfLife, SetSpare, SetTenantOwners, SetTenantQuota, SetTenantSuspended, SetTenantUser,
    SetTrustPolicy, State, StoredBytes, TaskDefaults, TaskId, TaskNetwork, TaskRange, TenantId, Tier,
    TokenRole, TokenRow, WebhookOutcome, WebhookResult,
};
use grey_proof::{Digest, PriceList, SigningKey};
use grey_trust::join::{Challenge, Evidence, Hello, JoinMessage, Reject, RejectCode, software_evidence};
use grey_trust::{
    ApiToken, Authority, CertifiedIssuer, JoinToken, TlsIdentity, certificate_request, certify_issuer,
    from_pem, peer_of, pem,
};

use crate::bytes::Bytes;
use crate::commands::{applied, founding};

const WALL_MS: u64 = 1_790_000_000_000;

fn node(seed: u8, role: NodeRole) -> NewNode {
    let public_key = [seed; 32];
    let address = if role == NodeRole::Server { format!("host-{seed}:7654") } else { String::new() };
    NewNode {
        node: Digest::of(&public_key),
        public_key,
        tls_key: Digest([seed; 32]),
        name: format!("host-{seed}"),
        role,
        address,
        tier: Tier::Software,
        evidence: Digest::ZERO,
        serial: seed.into(),
        certificate: (Digest([seed; 32]), vec![seed; 4]),
    }
}

fn token(bytes: &mut Bytes<'_>) -> TokenRow {
    let role = bytes.pick(&TokenRole::ALL).unwrap_or(TokenRole::Viewer);
    let of_tenant = role.is_of_tenant() != bytes.chance(8);
    let created_wall_ms = bytes.near(WALL_MS);
    TokenRow {
        id: Digest([bytes.below(6); 32]),
        name: "somebody".to_owned(),
        role,
        tenant: of_tenant.then_some(TenantId(2)),
        expires_wall_ms: bytes.near(created_wall_ms.saturating_add(3)),
        created_wall_ms,
        created_by: String::new(),
    }
}

fn requester(bytes: &mut Bytes<'_>) -> Requester {
    Requester {
        name: String::from_utf8_lossy(bytes.slice(8)).into_owned(),
        role: String::new(),
        tenant: bytes.chance(2).then(|| TenantId(bytes.below(4).into())),
        origin: String::new(),
        request: String::new(),
        wall_ms: bytes.near(WALL_MS),
    }
}

/// Times for some kinds of data, or for all.
fn times(bytes: &mut Bytes<'_>) -> BTreeMap<Retained, u64> {
    let all = bytes.chance(2);
    let chosen = Retained::ALL.into_iter().filter(|_| all || bytes.chance(2)).collect::<Vec<_>>();
    chosen.into_iter().map(|retained| (retained, bytes.near(86_400_000))).collect()
}

/// A membership command that the bytes choose. The numbers of the kinds give the stored inputs their meaning.
pub(crate) fn command(bytes: &mut Bytes<'_>) -> Command {
    let (kind, seed) = (bytes.below(42), bytes.below(5));
    match kind {
        0..=7 | 11..=14 | 20 | 28 | 37 => node_command(kind, seed, bytes),
        10 | 16 | 18 | 22 | 23 | 32 | 38 => tenant_command(kind, seed, bytes),
        24..=26 | 40 => storage_command(kind, seed, bytes),
        29 | 30 | 34..=36 => secret_command(kind, seed, bytes),
        31 if seed < 3 => secret_command(kind, seed, bytes),
        _ => cluster_command(kind, seed, bytes),
    }
}

/// A command that admits, changes or removes a node.
fn node_command(kind: u8, seed: u8, bytes: &mut Bytes<'_>) -> Command {
    let role = if seed.is_multiple_of(2) { NodeRole::Server } else { NodeRole::Worker };
    let (id, which) = (Digest([seed; 32]), node(seed, role).node);
    match kind {
        0 => Command::EnrolFounder(EnrolFounder {
            node: node(0, NodeRole::Server),
            token: token(bytes),
            wall_ms: WALL_MS,
        }),
        1 => Command::CreateJoinToken(CreateJoinToken {
            token: JoinTokenRow {
                id,
                role,
                created_wall_ms: WALL_MS,
                expires_wall_ms: bytes.near(WALL_MS + 3),
            },
        }),
        2 => Command::AdmitNode(AdmitNode {
            token: id,
            nonce: [bytes.below(4); 32],
            node: NewNode { tls_key: Digest([bytes.below(8); 32]), ..node(seed, role) },
            wall_ms: bytes.near(WALL_MS),
        }),
        3 => Command::RenewNode(RenewNode {
            node: which,
            nonce: [bytes.byte(); 32],
            tls_key: Digest([bytes.below(8); 32]),
            tier: if bytes.chance(8) { Tier::None } else { Tier::Hardware },
            evidence: Digest::ZERO,
            serial: bytes.near(5),
            certificate: bytes.chance(2).then(|| (Digest([bytes.byte(); 32]), bytes.slice(8).to_vec())),
            wall_ms: bytes.near(WALL_MS),
        }),
        4 => {
            let standings = [NodeStanding::Admitted, NodeStanding::Leaving, NodeStanding::Blocked];
            let standing = bytes.pick(&standings).unwrap_or(NodeStanding::Admitted);
            Command::SetNodeStanding(SetNodeStanding { node: which, standing })
        }
        5 => {
            let address = String::from_utf8_lossy(bytes.slice(20)).into_owned();
            Command::SetNodeAddress(SetNodeAddress { node: which, address })
        }
        6 => Command::ForgetNode(ForgetNode { node: which }),
        7 => Command::RevokeJoinToken(RevokeJoinToken { id }),
        11 => Command::Recover(Recover { keeper: RecoverySource::Survivor(which), wall_ms: WALL_MS }),
        12 => {
            let issuers = vec![(Digest([bytes.below(8); 32]), bytes.slice(8).to_vec())];
            let keeper =
                RecoverySource::Newcomer { node: Box::new(node(seed, role)), token: token(bytes), issuers };
            Command::Recover(Recover { keeper, wall_ms: WALL_MS })
        }
        13 => Command::CordonNode(CordonNode { node: which, cordoned: bytes.chance(2) }),
        14 => Command::SetNodeVersion(SetNodeVersion {
            node: which,
            version: NodeVersion {
                understands: bytes.below(6).into(),
                name: String::from_utf8_lossy(bytes.slice(4)).into_owned(),
            },
        }),
        20 => Command::SetSpare(SetSpare {
            node: which,
            spare: bytes.chance(2),
            replaces: bytes.chance(2).then(|| Digest([bytes.below(8); 32])),
        }),
        28 => {
            let tier = bytes.pick(&Tier::ASKED_FOR).unwrap_or(Tier::None);
            let appraisal = NodeAppraisal {
                tier,
                claimed: String::from_utf8_lossy(bytes.slice(4)).into_owned(),
                lab: bytes.chance(2),
                policy: Digest::ZERO,
                claims: Vec::new(),
                note: String::new(),
                wall_ms: WALL_MS,
                until_wall_ms: None,
            };
            Command::AppraiseNode(AppraiseNode { node: which, appraisal })
        }
        _ => Command::DeclareOff(DeclareOff { node: which }),
    }
}

/// A command about tokens, audit records, webhooks or the whole cluster.
fn cluster_command(kind: u8, seed: u8, bytes: &mut Bytes<'_>) -> Command {
    let id = Digest([seed; 32]);
    match kind {
        8 => Command::CreateToken(CreateToken::new(token(bytes))),
        9 => Command::RevokeToken(RevokeToken { id }),
        15 => Command::RaiseFeatureLevel(RaiseFeatureLevel::to(3 + u16::from(bytes.below(4)))),
        17 => Command::SetIssuingAuthority(SetIssuingAuthority {
            follows: bytes.chance(2).then(|| Digest([bytes.below(8); 32])),
            previous: bytes.chance(2).then(|| (Digest([bytes.below(8); 32]), bytes.slice(8).to_vec())),
            issuer: (Digest([bytes.below(8); 32]), bytes.slice(8).to_vec()),
            serial: bytes.near(3),
            not_after_wall_ms: bytes.near(WALL_MS.saturating_add(3)),
            wall_ms: WALL_MS,
        }),
        19 => Command::SetServiceHalfLife(SetServiceHalfLife {
            half_life_ms: bytes.chance(2).then(|| bytes.near(60_000)),
        }),
        21 => Command::RecordRefusals(RecordRefusals {
            refusals: vec![Refusals {
                requester: requester(bytes),
                action: String::from_utf8_lossy(bytes.slice(8)).into_owned(),
                code: String::new(),
                count: bytes.near(2),
            }],
        }),
        27 => Command::SetTrustPolicy(SetTrustPolicy { file: bytes.slice(8).to_vec(), lab: bytes.chance(2) }),
        31 if seed == 4 => {
            let outcome = if bytes.chance(2) {
                WebhookOutcome::Delivered
            } else {
                WebhookOutcome::Failed { error: String::new(), next_wall_ms: None }
            };
            let result = WebhookResult { job: JobId(bytes.below(8).into()), wall_ms: WALL_MS, outcome };
            Command::RecordWebhooks(RecordWebhooks { results: vec![result] })
        }
        31 => {
            let nonce = LoginNonce { digest: id, expires_wall_ms: WALL_MS };
            Command::CreateLoginToken(Box::new(CreateLoginToken {
                token: token(bytes),
                issuer: String::new(),
                subject: String::new(),
                added: grey_core::LoginFields { login: bytes.chance(2).then(|| "lab:ada".to_owned()) },
                nonce: Some(nonce),
            }))
        }
        33 => Command::RecordExec(RecordExec {
            tenant: TenantId(seed.into()),
            attempt: AttemptId { task: TaskId(seed.into()), epoch: Epoch(1) },
            program: String::from_utf8_lossy(bytes.slice(4)).into_owned(),
            event: if bytes.chance(2) { ExecEvent::Begun } else { ExecEvent::Ended(Some(seed)) },
        }),
        39 => Command::SetPrices(SetPrices {
            list: PriceList {
                from_ms: bytes.near(WALL_MS),
                currency: String::from_utf8_lossy(bytes.slice(3)).into_owned(),
                micros: [("storage_gib_month".to_owned(), bytes.near(9))].into(),
            },
            wall_ms: bytes.near(WALL_MS),
        }),
        _ => Command::SetQuotaCaps(SetQuotaCaps { is_on: bytes.chance(2) }),
    }
}

/// A command about secrets or their key.
fn secret_command(kind: u8, seed: u8, bytes: &mut Bytes<'_>) -> Command {
    match kind {
        29 => Command::SetSecret(Box::new(SetSecret {
            tenant: TenantId(seed.into()),
            name: String::from_utf8_lossy(bytes.slice(4)).into_owned(),
            secret: SealedSecret {
                version: bytes.near(1),
                key: Digest([bytes.below(2); 32]),
                nonce: [0; 12],
                sealed: bytes.slice(8).to_vec(),
                changed_wall_ms: WALL_MS,
                changed_by: String::new(),
            },
        })),
        30 => Command::RemoveSecret(RemoveSecret {
            tenant: TenantId(seed.into()),
            name: String::from_utf8_lossy(bytes.slice(4)).into_owned(),
        }),
        31 => Command::LockSecrets(LockSecrets {
            key: Digest([bytes.below(2); 32]),
            is_locked: bytes.chance(2),
        }),
        34 => Command::ReplaceSecretsKey(ReplaceSecretsKey { key: Digest([bytes.below(3); 32]) }),
        35 => Command::ReencryptSecrets(ReencryptSecrets {
            key: Digest([bytes.below(3); 32]),
            secrets: vec![ReencryptedSecret {
                tenant: TenantId(seed.into()),
                name: String::from_utf8_lossy(bytes.slice(4)).into_owned(),
                version: bytes.near(1),
                nonce: [1; 12],
                sealed: bytes.slice(8).to_vec(),
            }],
        }),
        _ => Command::FinishSecretsKey(FinishSecretsKey { key: Digest([bytes.below(3); 32]) }),
    }
}

/// A command about a data set with this blob.
fn data_command(tenant: TenantId, blob: grey_core::BlobReference, bytes: &mut Bytes<'_>) -> Command {
    use grey_core::{AddData, DataContent, DeleteData, DirectoryReference, RemovalTimes};
    let name = bytes.below(3).to_string();
    if bytes.chance(3) {
        let times = RemovalTimes { at_ms: bytes.near(WALL_MS), done_ms: bytes.near(WALL_MS) };
        let first = bytes.below(4).into();
        return Command::DeleteData(DeleteData { tenant, name, first, last: bytes.below(4).into(), times });
    }
    let content = DataContent {
        directory: DirectoryReference {
            digest: blob.digest,
            files: 1,
            size_bytes: blob.size_bytes,
            index: blob,
        },
        file: None,
        source: String::new(),
        added_by: "ada".to_owned(),
        owner: Digest::ZERO,
        added_wall_ms: bytes.near(WALL_MS),
    };
    Command::AddData(Box::new(AddData {
        tenant,
        name,
        content,
        blobs: vec![blob],
        other_bytes: bytes.near(0),
    }))
}

/// A command about the uploads of a tenant.
fn upload_command(tenant: TenantId, bytes: &mut Bytes<'_>) -> Command {
    use grey_core::{
        BlobOrigin, Payer, PruneInputs, PruneUploads, RecordBlobs, RemovalTimes, ReserveUpload,
        UploadReservation,
    };
    let (id, size_bytes, wall_ms) = (Digest([bytes.below(8); 32]), bytes.near(20), bytes.near(WALL_MS));
    let origin = match bytes.below(7) {
        6 => return data_command(tenant, grey_core::BlobReference { digest: id, size_bytes }, bytes),
        kind @ (0 | 1) => {
            let row = UploadReservation { size_bytes, digest: Some(id), used_ms: wall_ms, signed_ms: None };
            return Command::ReserveUpload(ReserveUpload {
                tenant,
                id,
                reservation: (kind == 0).then_some(row),
            });
        }
        2 => {
            let times = RemovalTimes { at_ms: wall_ms, done_ms: bytes.near(WALL_MS) };
            if bytes.below(2) == 0 {
                return Command::PruneInputs(PruneInputs { tenant, times, digests: vec![id] });
            }
            return Command::PruneUploads(PruneUploads { tenant, times, pooled: vec![id] });
        }
        3 => BlobOrigin::Upload { reservations: vec![id] },
        4 => BlobOrigin::Renewal,
        _ => {
            let payer = Payer { job: JobId(1), retained: grey_core::Retained::Results, since_ms: wall_ms };
            BlobOrigin::Job { task: TaskId(1), payer }
        }
    };
    let (blobs, pooled) = (vec![BlobReference { digest: id, size_bytes }], vec![(wall_ms, size_bytes)]);
    Command::RecordBlobs(RecordBlobs { tenant, blobs, origin, pooled, wall_ms })
}

/// A command about the date.
fn date_command(tenant: TenantId, bytes: &mut Bytes<'_>) -> Command {
    use grey_core::{AcceptTime, ConfirmTime, RewindSchedule, Uptime};
    let machine = (bytes.below(2) == 0).then_some(Digest::ZERO);
    let uptime = Uptime { machine, boot: bytes.below(2).into(), elapsed_ms: bytes.near(1_000) };
    let wall_ms = bytes.near(WALL_MS);
    match bytes.below(5) {
        0 => Command::AcceptTime(AcceptTime { wall_ms, uptime }),
        1 => {
            let (name, expected_ms) = ("a".to_owned(), bytes.near(WALL_MS));
            Command::RewindSchedule(RewindSchedule { tenant, name, expected_ms, next_ms: wall_ms })
        }
        kind => Command::ConfirmTime(ConfirmTime { wall_ms, is_agreed: kind == 2, uptime }),
    }
}

/// A command about stored data.
fn storage_command(kind: u8, seed: u8, bytes: &mut Bytes<'_>) -> Command {
    match kind {
        24 if seed > 1 => date_command(TenantId(seed.into()), bytes),
        24 => Command::SetRetention(SetRetention { times_ms: times(bytes) }),
        25 if seed > 0 && bytes.below(2) == 0 => upload_command(TenantId(seed.into()), bytes),
        25 if seed > 1 => Command::RecordUpload(RecordUpload {
            tenant: TenantId(seed.into()),
            blob: BlobReference { digest: Digest([bytes.below(8); 32]), size_bytes: bytes.near(20) },
            wall_ms: bytes.near(WALL_MS),
        }),
        25 => Command::ReleaseStorage(ReleaseStorage { until_ms: times(bytes) }),
        26 => {
            let number = u64::from(bytes.below(8));
            Command::DeleteContent(DeleteContent {
                tenant: TenantId(seed.into()),
                job: JobId(number),
                tasks: TaskRange { first: TaskId(number), count: bytes.below(4).into() },
                ended_at_ms: bytes.near(WALL_MS),
                stored: StoredBytes { logs: bytes.near(20), results: 0, inputs: bytes.near(2) },
                added: Default::default(),
            })
        }
        _ => Command::MeterStorage(MeterStorage { wall_ms: bytes.near(WALL_MS) }),
    }
}

/// A command that creates a tenant or changes its settings.
fn tenant_command(kind: u8, seed: u8, bytes: &mut Bytes<'_>) -> Command {
    match kind {
        10 => {
            let defaults = TaskDefaults {
                resources: grey_core::Resources::default(),
                timeout_ms: bytes.near(1_000),
                output_limit_bytes: 0,
                priority: 0,
            };
            let name = String::from_utf8_lossy(bytes.slice(4)).into_owned();
            let weight_milli = bytes.near(1_000) as u32;
            Command::CreateTenant(CreateTenant { name, defaults, weight_milli })
        }
        16 => Command::SetTenantQuota(SetTenantQuota {
            tenant: TenantId(seed.into()),
            weight_milli: bytes.chance(2).then(|| bytes.near(1_000) as u32),
            queued_tasks: bytes.chance(2).then(|| bytes.chance(2).then(|| bytes.near(20))),
            rate: bytes.chance(2).then(|| {
                bytes.chance(2).then(|| RateLimit { tasks_per_second: bytes.near(5), burst: bytes.near(20) })
            }),
        }),
        22 => Command::SetIsolation(SetIsolation {
            tenant: bytes.chance(2).then(|| TenantId(bytes.below(4).into())),
            least: bytes.pick(&SandboxLevel::ALL).filter(|_| bytes.chance(2)),
        }),
        23 => {
            let limited = match bytes.below(8) {
                0 => QuotaResource::Memory,
                1 => QuotaResource::Cpu,
                2 => QuotaResource::ConcurrentTasks,
                3 => QuotaResource::Storage,
                4 => QuotaResource::QueuedTasks,
                5 => QuotaResource::TasksPerSecond,
                6 => QuotaResource::BurstTasks,
                _ => QuotaResource::Devices(String::from_utf8_lossy(bytes.slice(4)).into_owned()),
            };
            let amount = bytes.chance(4).then(|| bytes.near(20));
            Command::SetResourceQuota(SetResourceQuota {
                tenant: (seed > 0).then(|| TenantId(seed.into())),
                limits: [(limited, amount)].into_iter().collect(),
            })
        }
        32 => Command::SetNetwork(SetNetwork {
            tenant: bytes.chance(2).then(|| TenantId(bytes.below(4).into())),
            widest: bytes.pick(&TaskNetwork::ALL).filter(|_| bytes.chance(2)),
        }),
        38 if seed % 14 == 1 => {
            Command::SetPublicQueue(grey_core::SetPublicQueue { is_public: bytes.chance(2) })
        }
        38 if seed % 14 == 5 => Command::SetOwnership(grey_core::SetOwnership {
            tenant: bytes.chance(2).then(|| TenantId(bytes.below(4).into())),
            is_enforced: bytes.chance(2),
        }),
        38 if seed.is_multiple_of(3) => owners_or_user(bytes),
        38 if seed.is_multiple_of(2) => Command::SetEntering(SetEntering {
            tenant: bytes.chance(2).then(|| TenantId(bytes.below(4).into())),
            is_allowed: bytes.chance(2),
        }),
        38 => Command::SetDisconnect(SetDisconnect {
            tenant: bytes.chance(2).then(|| TenantId(bytes.below(4).into())),
            setting: DisconnectSetting {
                default_ms: bytes.chance(2).then(|| bytes.near(9_000)),
                longest_ms: bytes.chance(2).then(|| bytes.near(9_000)),
            },
        }),
        _ => Command::SetTenantSuspended(SetTenantSuspended {
            tenant: TenantId(seed.into()),
            suspended: bytes.chance(2),
        }),
    }
}

/// Enrols the first server, admits a worker with a join token, renews the server, and creates further tokens.
pub(crate) const STEPS: [&[u8]; 6] = [
    &[0, 0, 3],
    &[1, 1, 5],
    &[2, 1, 0, 1, 5],
    &[1, 2, 5],
    &[3, 0, 9, 7, 0, 0, 0, 4, 1, 8, 2, 1, 1, 5],
    &[8, 0, 3],
];

/// A cluster with nodes and tokens, the same every time.
pub(crate) fn enrolled() -> State {
    static ENROLLED: LazyLock<State> = LazyLock::new(|| {
        let mut state = State::new();
        let commands = STEPS.iter().map(|step| command(&mut Bytes::new(step)));
        let entries = commands.map(|command| Entry { time_ms: 0, command });
        for entry in [founding()].into_iter().chain(entries) {
            applied(&mut state, 1, &entry.encode().expect("a step of the corpus is encoded"));
        }
        assert!(state.nodes().count() == 2 && state.tokens().count() > 0 && state.join_tokens().count() > 0);
        state
    });
    ENROLLED.clone()
}

/// One entry of each of the first 18 kinds of membership command.
pub(crate) fn entries() -> Vec<Vec<u8>> {
    let commands = (0..18).map(|kind| command(&mut Bytes::new(&[kind, 1, 5, 5, 5, 5, 5, 5])));
    let entries = commands.map(|command| Entry { time_ms: 9, command });
    entries.map(|entry| entry.encode().expect("a command is encoded")).collect()
}

fn authority() -> Authority {
    Authority::found(&SigningKey::from_seed([1; 32]), [2; 32], WALL_MS).expect("the date can be written")
}

const NEXT_SEED: [u8; 32] = [4; 32];

/// The root's certificate for the next issuing key.
fn certified() -> CertifiedIssuer {
    let key = SigningKey::from_seed(NEXT_SEED).verifying_key();
    let certified =
        certify_issuer(&SigningKey::from_seed([1; 32]), authority().root(), &key, None, 2, WALL_MS);
    certified.expect("the date can be written")
}

/// Documents that nodes and users present. Each is refused or written back the same, and none authenticates anyone.
pub(crate) fn documents(data: &[u8]) {
    let Some((kind, data)) = data.split_first() else { return };
    let text = String::from_utf8_lossy(data);
    match kind % 7 {
        0 => {
            if let Ok(message) = JoinMessage::decode(data) {
                assert_eq!(JoinMessage::decode(&message.encode()).ok(), Some(message));
            }
        }
        1 => {
            if let Ok(token) = text.parse::<JoinToken>() {
                assert_eq!(token.reveal(), text.trim());
            }
        }
        2 => {
            if let Ok(token) = text.parse::<ApiToken>() {
                assert_eq!(token.reveal(), text.trim());
            }
        }
        3 => {
            let cluster = SigningKey::from_seed([1; 32]).verifying_key().id();
            if let Ok(read) = Authority::decode(data, &cluster) {
                assert_eq!(read.cluster(), cluster);
                assert!(Authority::decode(&read.encode(), &cluster).is_ok());
            }
        }
        4 => {
            drop(peer_of(data));
            if let Ok(identity) = TlsIdentity::decode([1; 32], data) {
                assert!(TlsIdentity::decode([1; 32], &identity.encode()).is_ok());
            }
        }
        6 => {
            let issuing = from_pem(&text).unwrap_or_else(|_| data.to_vec());
            let (first, right) = (authority(), certified());
            let (cluster, root) = (first.cluster(), first.root().to_vec());
            let given = CertifiedIssuer { issuing, issuer: right.issuer.clone() };
            if let Ok(next) = Authority::next(&cluster, NEXT_SEED, root, given, WALL_MS) {
                assert_eq!((next.cluster(), next.certificate().serial), (cluster, 2));
                assert!(Authority::decode(&next.encode(), &cluster).is_ok());
            }
        }
        _ => {
            let (authority, node) = (authority(), Digest::of(b"node"));
            if let Ok(chain) = authority.issue_tls(data, &node, NodeRole::Worker, &[], 1, WALL_MS) {
                let peer = chain.first().map(|leaf| peer_of(leaf).expect("what is issued names a node"));
                let named = peer.map(|peer| (peer.cluster, peer.role, peer.node));
                assert_eq!(named, Some((authority.cluster(), NodeRole::Worker, node)));
            }
        }
    }
}

pub(crate) fn documents_corpus() -> Vec<Vec<u8>> {
    let (authority, key) = (authority(), SigningKey::from_seed([7; 32]));
    let request = certificate_request(&[3; 32]).expect("a request is written");
    let node = Digest::of(b"node");
    let chain = authority.issue_tls(&request, &node, NodeRole::Server, &["127.0.0.1".to_owned()], 1, WALL_MS);
    let chain = chain.expect("a request of our own is good");
    let hello = Hello {
        version: 1,
        token: Some([5; 32]),
        certificate_request: request.clone(),
        public_key: key.verifying_key().to_bytes(),
        role: NodeRole::Worker,
        name: "host".to_owned(),
        address: String::new(),
    };
    let messages = [
        JoinMessage::Hello(hello),
        JoinMessage::Challenge(Challenge { nonce: [1; 32], expires_ms: 60_000 }),
        JoinMessage::Evidence(software_evidence(&key, Digest::of(b"binary"), "1".to_owned(), &[9; 64])),
        JoinMessage::Evidence(Evidence::None),
        JoinMessage::Reject(Reject { code: RejectCode::NotLeader, detail: String::new(), leader: None }),
    ];
    let leaf = chain.first().cloned().unwrap_or_default();
    let identity = TlsIdentity::new([3; 32], chain, WALL_MS).encode();
    let made = |kind: u8, bytes: &[u8]| [&[kind], bytes].concat();
    let mut corpus: Vec<Vec<u8>> = messages.iter().map(|message| made(0, &message.encode())).collect();
    corpus.extend([
        made(1, JoinToken::new(authority.cluster(), [5; 32]).reveal().as_bytes()),
        made(2, ApiToken::new([6; 32]).reveal().as_bytes()),
        made(3, &authority.encode()),
        made(4, &leaf),
        made(4, &identity),
        made(5, &request),
        made(6, &certified().issuing),
        made(6, pem(&certified().issuing).as_bytes()),
    ]);
    corpus
}

fn mapping(bytes: &mut Bytes<'_>) -> Command {
    use grey_core::{MapUser, Person, RequireUsers, RunAs, UnmapUser};
    let name = bytes.pick(&["", "root", "ada", "bob"]).unwrap_or_default().to_owned();
    let uid = bytes.pick(&[0, 1_000, 1_001, u32::MAX]).unwrap_or_default();
    let person =
        if bytes.chance(2) { Person::Token(token(bytes).id) } else { Person::Login("lab:ada".to_owned()) };
    match bytes.below(4) {
        0 => Command::RequireUsers(RequireUsers { is_required: bytes.chance(2) }),
        1 => Command::UnmapUser(UnmapUser { name, person: bytes.chance(2).then_some(person) }),
        _ => Command::MapUser(MapUser { user: RunAs { name, uid }, person }),
    }
}

fn partition(bytes: &mut Bytes<'_>) -> Command {
    let name = bytes.pick(&["", "short", "GPU"]).unwrap_or_default().to_owned();
    if bytes.chance(4) {
        return Command::DeletePartition(grey_core::DeletePartition { name });
    }
    let [max_timeout_ms, default_timeout_ms] =
        [(); 2].map(|()| bytes.pick(&[0, 1_000, 3_600_000, u64::MAX]).filter(|_| bytes.chance(2)));
    let workers = bytes.chance(2).then(grey_core::WorkerSet::default);
    let (is_default, shares_workers) = (bytes.chance(2), false);
    let partition = grey_core::Partition {
        name,
        workers,
        max_timeout_ms,
        default_timeout_ms,
        is_default,
        shares_workers,
    };
    Command::SetPartition(grey_core::SetPartition { partition: partition.into() })
}

fn owners_or_user(bytes: &mut Bytes<'_>) -> Command {
    if bytes.chance(3) {
        return partition(bytes);
    }
    let tenant = TenantId(bytes.below(4).into());
    if bytes.chance(2) {
        let owners =
            ["", "campus", "lab"].into_iter().filter(|_| bytes.chance(3)).map(str::to_owned).collect();
        return Command::SetTenantOwners(SetTenantOwners { tenant, owners });
    }
    if bytes.chance(2) {
        return mapping(bytes);
    }
    if bytes.chance(3) {
        let aliases = ["", "Proj_A", "proj_a", "Default"]
            .into_iter()
            .filter(|_| bytes.chance(3))
            .map(str::to_owned)
            .collect();
        return Command::SetTenantAliases(grey_core::SetTenantAliases { tenant, aliases });
    }
    if bytes.chance(2) {
        let person = grey_core::Person::Login(format!("corp:{}", bytes.below(3)));
        return Command::SetTenantMember(grey_core::SetTenantMember {
            tenant,
            person,
            is_member: bytes.chance(2),
        });
    }
    let [uid, gid] = [(); 2].map(|()| bytes.pick(&[0, 1_000, 1_001, u32::MAX]).filter(|_| bytes.chance(2)));
    Command::SetTenantUser(SetTenantUser { tenant, uid, gid, reassigns: bytes.chance(2) })
}
