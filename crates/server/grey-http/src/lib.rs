//! The client API over HTTP. Handlers validate requests, read the state and propose commands. The core
//! decides the outcome.

mod blobs;
mod body_timeout;
mod cluster;
#[doc(hidden)]
pub mod fuzzing;
mod jobs;
mod login;
mod metered;
mod methods;
pub mod metrics_listener;
mod middleware;
mod objects;
mod open_stream;
mod part;
mod query;
mod reply;
mod tasks;
mod tenants;
mod tokens;
mod web_page;
mod wrong_field;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use cluster::{audit, authority, join_tokens, nodes, retention, snapshot, transfer, trust, upgrade};
use grey_api::{
    DisconnectSetting, EnteringSetting, ErrorCode, LeastIsolation, OwnershipSetting, Problem, QueueSetting,
    Reason, WidestNetwork,
};
use grey_server::auth::Entrance;
use grey_server::node::Node;
pub(crate) use jobs::submit::submissions;
pub(crate) use jobs::task_stream::batches;
use jobs::{content, events, rerun, stages, submit, task_stream};
use login::{oidc, root, web};
use methods::{delete, get, post};
pub use middleware::forward::Forwarder;
use middleware::shared_check::SharedCheck;
use middleware::{MiddlewareState, drain_body, guard};
use reply::Refusal;
use tasks::{ended, exec, logs, verification};
use tenants::{metrics, prices, quota, schedules, secrets, simulation, task_bounds, usage, usage_proofs};

type Routes = Router<Arc<Node>>;

/// Jobs, their events, their data sets, and the schedules that submit them.
fn job_routes(router: Routes) -> Routes {
    router
        .route("/v1/jobs", post(submit::job).merge(get(jobs::list)))
        .route("/v1/jobs/{id}", get(jobs::show))
        .route("/v1/jobs/{id}/tasks", get(jobs::tasks))
        .route("/v1/jobs/{id}/waiting", get(jobs::waiting))
        .route("/v1/jobs/{id}/stages", get(stages::list))
        .route("/v1/jobs/{id}/cache", get(jobs::cache::summary))
        .route("/v1/jobs/{id}/warnings", get(jobs::warnings::show))
        .route("/v1/jobs/{id}/contradictions", get(tasks::recheck::contradictions))
        .route(jobs::cache::DRY_RUN_PATH, post(jobs::cache::dry_run))
        .route("/v1/jobs/{id}/usage", get(jobs::usage::usage))
        .route("/v1/jobs/{id}/gpus", get(jobs::usage::gpus))
        .route("/v1/jobs/{id}/progress", get(jobs::usage::progress))
        .route("/v1/jobs/{id}/timeline", get(jobs::timeline::show))
        .route("/v1/jobs/{id}/tally", post(jobs::tally::set))
        .route("/v1/jobs/{id}/events", get(events::of_job))
        .route("/v1/jobs/{id}/content", delete(content::delete))
        .route("/v1/jobs/{id}/cancel", post(jobs::cancel))
        .route("/v1/jobs/{id}/timeout", post(jobs::timeout))
        .route("/v1/jobs/{id}/rerun", post(rerun::rerun))
        .route("/v1/jobs/{id}/rerun-with", post(rerun::rerun_with))
        .route("/v1/jobs/{id}/description", get(jobs::description::show))
        .route(jobs::runs::PATH, post(jobs::runs::list))
        .route("/v1/events", get(events::all))
        .route("/v1/data", get(tenants::data::list).merge(post(tenants::data::add)))
        .route("/v1/data/{data}", get(tenants::data::show).merge(delete(tenants::data::delete)))
        .route("/v1/data/{data}/versions", get(tenants::data::versions))
        .route("/v1/data/{data}/files", get(tenants::data::files))
        .route("/v1/schedules", get(schedules::list).merge(post(schedules::set)))
        .route("/v1/schedules/{schedule}", get(schedules::show).merge(delete(schedules::remove)))
        .route("/v1/schedules/{schedule}/pause", post(schedules::set_paused::<true>))
        .route("/v1/schedules/{schedule}/resume", post(schedules::set_paused::<false>))
        .route("/v1/schedules/{schedule}/run", post(schedules::submit))
}

/// Tasks, with their results and proofs.
fn task_routes(router: Routes) -> Routes {
    router
        .route("/v1/tasks", post(submit::tasks).merge(get(tasks::list)))
        .route(task_stream::PATH, post(task_stream::stream))
        .route("/v1/tasks/ended", post(ended::list))
        .route("/v1/tasks/{id}", get(tasks::show))
        .route("/v1/tasks/{id}/explain", get(tasks::explain))
        .route("/v1/tasks/{id}/result", get(tasks::result))
        .route("/v1/tasks/{id}/logs", get(logs::logs))
        .route("/v1/tasks/{id}/output-batch", get(tasks::outputs::batch))
        .route("/v1/tasks/{id}/outputs", get(tasks::outputs::archive))
        .route("/v1/tasks/{id}/outputs/{number}", get(tasks::output))
        .route("/v1/tasks/{id}/outputs/{number}/parts", get(tasks::outputs::parts))
        .route("/v1/tasks/{id}/proof", get(tasks::proof))
        .route("/v1/tasks/{id}/usage", get(tasks::usage::series))
        .route("/v1/tasks/busiest", get(tasks::usage::busiest))
        .route("/v1/tasks/{id}/exec-key", get(tasks::exec_key))
        .route("/v1/tasks/{id}/changes", get(tasks::changes::read))
        .route("/v1/tasks/{id}/reads", get(tasks::reads::list))
        .route("/v1/tasks/{id}/provenance", get(tasks::provenance::show))
        .route("/v1/tasks/{id}/bundle", get(tasks::provenance::bundle))
        .route("/v1/tasks/{id}/slsa", get(tasks::provenance::slsa))
        .route("/v1/tasks/{id}/verify", post(verification::verify))
        .route("/v1/tasks/{id}/verification", get(verification::show))
        .route("/v1/verifications", post(tasks::recheck::verify))
        .route("/v1/results", get(tasks::recheck::list))
        .route("/v1/tasks/{id}/exec", post(exec::exec))
        .route("/v1/tasks/{id}/cancel", post(tasks::cancel))
        .route("/v1/tasks/{id}/interrupt", post(tasks::interrupt))
        .route("/v1/tasks/{id}/timeout", post(tasks::timeout))
        .route("/v1/tasks/{id}/requeue", post(tasks::requeue))
        .route("/v1/tasks/{id}/blobs", post(tasks::output_blobs::create))
}

/// Blobs and the result cache.
fn content_routes(router: Routes) -> Routes {
    router
        .route(blobs::PATH, post(blobs::create))
        .route("/v1/blobs/missing", post(blobs::missing))
        .route(blobs::BATCH_PATH, post(blobs::create_batch))
        .route(blobs::PARTS_PATH, post(blobs::parts))
        .route("/v1/blobs/{digest}", get(blobs::read))
        .route("/v1/tenants/{name}/uploads", delete(blobs::prune))
        .route("/v1/tenants/{name}/environments", get(jobs::environments::list))
        .route("/v1/tenants/{name}/environments/prune", post(jobs::environments::prune))
        .route("/v1/producers/{digest}", get(tasks::provenance::producer))
        .route("/v1/cache", get(tasks::cache::settings).merge(post(tasks::cache::change_settings)))
        .route(tasks::cache::LOOKUP_PATH, post(tasks::cache::lookup))
        .route("/v1/cache/lookups", get(tasks::cache::lookups))
        .route("/v1/images/{digest}", get(tasks::cache::image).merge(post(tasks::cache::store_image)))
        .route(
            "/v1/cache/unproved/{digest}",
            get(tasks::cache::unproved).merge(post(tasks::cache::store_unproved)),
        )
}

/// Tenants, and what they use.
fn tenant_routes(router: Routes) -> Routes {
    router
        .route("/v1/queue", get(jobs::queue::show))
        .route("/v1/capacity", get(tenants::capacity::show))
        .route("/v1/metrics", get(metrics::show))
        .route("/v1/tenants", get(tenants::list).merge(post(tenants::create)))
        .route("/v1/tenants/{name}", get(tenants::show))
        .route("/v1/tenants/{name}/quota", post(tenants::change_quota))
        .route("/v1/tenants/{name}/suspend", post(tenants::suspend))
        .route("/v1/tenants/{name}/resume", post(tenants::resume))
        .route("/v1/tenants/{name}/secrets", get(secrets::list))
        .route("/v1/tenants/{name}/secrets/{secret}", post(secrets::set).merge(delete(secrets::remove)))
        .route("/v1/usage", get(usage::show))
        .route(simulation::PATH, post(simulation::simulate))
        .route("/v1/usage/proofs", get(usage_proofs::list))
        .route("/v1/usage/bill", get(usage_proofs::bill))
        .route("/v1/prices", get(prices::show).merge(post(prices::change)))
        .route("/v1/fairness", get(usage::shares))
        .route("/v1/tenants/{name}/isolation", post(task_bounds::of_tenant::<LeastIsolation>))
        .route("/v1/tenants/{name}/network", post(task_bounds::of_tenant::<WidestNetwork>))
        .route("/v1/tenants/{name}/disconnect", post(task_bounds::of_tenant::<DisconnectSetting>))
        .route("/v1/tenants/{name}/aliases", post(tenants::members::set_aliases))
        .route("/v1/tenants/{name}/members", get(tenants::members::list).merge(post(tenants::members::set)))
        .route("/v1/tenants/{name}/owners", post(tenants::trust::set_owners))
        .route("/v1/tenants/{name}/user", post(tenants::trust::set_user))
        .route("/v1/users", get(tenants::people::list).merge(post(tenants::people::map)))
        .route("/v1/users/unmap", post(tenants::people::unmap))
        .route("/v1/users/requirement", post(tenants::people::require))
        .route("/v1/tenants/{name}/entering", post(task_bounds::of_tenant::<EnteringSetting>))
        .route("/v1/tenants/{name}/ownership", post(task_bounds::of_tenant::<OwnershipSetting>))
}

/// Logins, tokens and the audit log.
fn access_routes(router: Routes) -> Routes {
    router
        .route("/v1/login/oidc", get(oidc::providers).merge(post(oidc::exchange)))
        .route("/v1/login/root", post(root::exchange))
        .route("/v1/tokens", get(tokens::list).merge(post(tokens::create)))
        .route("/v1/tokens/{id}", delete(tokens::revoke))
        .route("/v1/join-tokens", get(join_tokens::list).merge(post(join_tokens::create)))
        .route("/v1/join-tokens/{id}", delete(join_tokens::revoke))
        .route("/v1/join-tokens/workers", post(join_tokens::create_for_workers))
        .route("/v1/join-tokens/{id}/workers", delete(join_tokens::remove_workers))
        .route("/v1/audit", get(audit::list))
        .route("/v1/audit/export", get(audit::export))
        .route("/v1/identity", get(web_page::identity))
}

/// The cluster and its nodes.
fn cluster_routes(router: Routes) -> Routes {
    router
        .route("/v1/nodes", get(nodes::list))
        .route("/v1/nodes/{id}", get(nodes::show))
        .route("/v1/nodes/{id}/block", post(nodes::block))
        .route("/v1/nodes/{id}/unblock", post(nodes::unblock))
        .route("/v1/nodes/{id}/cordon", post(nodes::cordon))
        .route("/v1/nodes/{id}/uncordon", post(nodes::uncordon))
        .route("/v1/nodes/{id}/quarantine", post(nodes::quarantine))
        .route("/v1/nodes/{id}/declare-off", post(nodes::declare_off))
        .route("/v1/nodes/{id}/release", post(nodes::release))
        .route("/v1/nodes/{id}/remove", post(nodes::remove))
        .route("/v1/nodes/{id}/force-remove", post(nodes::force_remove))
        .route("/v1/nodes/{id}/promote", post(nodes::promote))
        .route("/v1/nodes/{id}/reputation", get(cluster::sampling::reputation))
        .route("/v1/nodes/{id}/clear", post(cluster::sampling::clear))
        .route("/v1/reputations", get(cluster::sampling::reputations))
        .route("/v1/cluster/sampling", get(cluster::sampling::show).merge(post(cluster::sampling::change)))
        .route("/v1/cluster", get(cluster::show))
        .route("/v1/cluster/root", get(cluster::root))
        .route("/v1/cluster/export-key", get(tasks::provenance::export_key))
        .route("/v1/cluster/snapshot", get(snapshot::take))
        .route(transfer::PATH, post(transfer::leadership))
        .route("/v1/cluster/upgrade", post(upgrade::raise))
        .route("/v1/cluster/half-life", post(cluster::half_life))
        .route("/v1/cluster/isolation", post(task_bounds::of_cluster::<LeastIsolation>))
        .route("/v1/cluster/network", post(task_bounds::of_cluster::<WidestNetwork>))
        .route("/v1/cluster/partitions", get(cluster::partitions::list))
        .route(
            "/v1/cluster/partitions/{partition}",
            post(cluster::partitions::set).merge(delete(cluster::partitions::delete)),
        )
        .route("/v1/cluster/preemption", post(cluster::set_preemption))
        .route("/v1/cluster/disconnect", post(task_bounds::of_cluster::<DisconnectSetting>))
        .route("/v1/cluster/entering", post(task_bounds::of_cluster::<EnteringSetting>))
        .route("/v1/cluster/ownership", post(task_bounds::of_cluster::<OwnershipSetting>))
        .route("/v1/cluster/queue", post(task_bounds::of_cluster::<QueueSetting>))
        .route("/v1/cluster/demand", get(cluster::demand::list).merge(post(cluster::demand::report_pools)))
        .route("/v1/cluster/load", get(cluster::load))
        .route("/v1/cluster/trust-policy", get(trust::show).merge(post(trust::change)))
        .route("/v1/cluster/caps", post(quota::set_caps))
        .route("/v1/cluster/check", post(cluster::check::check))
        .route("/v1/cluster/clock", get(cluster::clock::show).merge(post(cluster::clock::accept)))
        .route("/v1/cluster/retention", get(retention::show).merge(post(retention::change)))
        .route("/v1/cluster/quota", get(quota::show_default).merge(post(quota::change_default)))
        .route("/v1/cluster/authority/request", post(authority::request))
        .route("/v1/cluster/authority", post(authority::follow))
        .route("/v1/cluster/secrets-key", post(secrets::replace_key))
        .route("/v1/cluster/shutdown", post(cluster::shutdown))
        .route("/v1/cluster/web", post(web_page::open))
        .route("/openapi.json", get(cluster::openapi))
        .route("/health/live", get(cluster::live))
        .route("/health/ready", get(cluster::ready))
}

/// All routes, for one listener.
fn routes(node: Arc<Node>, entrance: Entrance, forwarder: Option<Forwarder>) -> Router {
    let groups = [job_routes, task_routes, content_routes, tenant_routes, access_routes, cluster_routes];
    let api = groups
        .into_iter()
        .fold(Router::new(), |router, add| add(router))
        // `guard` refuses unknown endpoints before this handler would run.
        .fallback(|| async {
            Refusal(
                Problem::new(ErrorCode::NotFound, "there is no such endpoint")
                    .reason(Reason::UnknownEndpoint),
            )
        })
        .layer(DefaultBodyLimit::max(grey_api::MAX_REQUEST_BYTES))
        .with_state(node.clone());
    let leader_wait = forwarder
        .is_some()
        .then(|| middleware::leader_wait::LeaderWait::start(node.live.role.clone(), node.live.server));
    let state = Arc::new(MiddlewareState {
        entrance,
        node,
        forwarder,
        leader_wait,
        confirmed: SharedCheck::default(),
    });
    let guarded = axum::middleware::from_fn_with_state(state.clone(), guard);
    let api = api.layer(guarded).layer(axum::middleware::map_request(drain_body::linger));
    #[cfg(feature = "remote-execution")]
    let api = with_remote_execution(api, state.clone());
    web::with_login(web_page::with_page(api, &state.entrance, &state.node), &state.node)
}

/// The API with the Remote Execution API beside it, which is its client.
#[cfg(feature = "remote-execution")]
fn with_remote_execution(api: Router, state: Arc<MiddlewareState>) -> Router {
    let metered = axum::middleware::from_fn_with_state(state.clone(), middleware::meter_adapter);
    let known = state.clone();
    let knows_token = Box::new(move |headers: &axum::http::HeaderMap| {
        known.sender(headers) != grey_server::auth::Principal::Nobody
    });
    let has_tenant = Box::new(move |headers: &axum::http::HeaderMap, name: &str| {
        let visible = state.sender(headers).visible();
        state.node.live.membership().tenant_called(name).is_some_and(|tenant| visible.has(tenant.id))
    });
    let services = grey_reapi::routes(grey_reapi::Api {
        routes: web_page::in_process(api.clone()),
        knows_token,
        has_tenant,
    });
    api.merge(
        services
            .route_layer(metered)
            .route_layer(axum::middleware::map_request(grey_reapi::with_authorization)),
    )
}

/// Routes for the unix socket, whose file permissions control access.
pub fn for_socket(node: Arc<Node>) -> Router {
    routes(node, Entrance::Socket, None)
}

/// Routes for the loopback interface, where tokens control access.
pub fn for_loopback(node: Arc<Node>, token: String) -> Router {
    routes(node, Entrance::Loopback { token }, None)
}

/// Routes for the TLS listener of a cluster's server. API tokens control access, and the leader answers.
pub fn for_cluster(node: Arc<Node>, forwarder: Forwarder) -> Router {
    routes(node, Entrance::Cluster, Some(forwarder))
}
