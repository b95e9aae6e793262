//! The list of all commands. The struct and the handler of each lie with its feature.

mod declare;
mod entry;
mod requested;

use declare::{Since, declare_commands};
pub use entry::*;
pub use requested::*;

use crate::content::RecordUpload;
use crate::model::INPUTS_LEVEL;
use crate::workers::ParkAttempt;
use crate::*;

declare_commands! {
    audited {
        EnrolFounder = 13, since OLDEST_FEATURE_LEVEL => enrol_founder;
        AdmitNode = 14, since OLDEST_FEATURE_LEVEL => admit_node;
        RenewNode = 15, since OLDEST_FEATURE_LEVEL => renew_node;
        SetNodeStanding = 16, since OLDEST_FEATURE_LEVEL => set_node_standing;
        SetNodeAddress = 17, since OLDEST_FEATURE_LEVEL => set_node_address;
        ForgetNode = 18, since OLDEST_FEATURE_LEVEL => forget_node;
        CreateJoinToken = 19, since OLDEST_FEATURE_LEVEL => create_join_token;
        RevokeJoinToken = 20, since OLDEST_FEATURE_LEVEL => revoke_join_token;
        CreateToken = 21, since CreateToken::feature_level => create_token;
        RevokeToken = 22, since OLDEST_FEATURE_LEVEL => revoke_token;
        CreateTenant = 23, since OLDEST_FEATURE_LEVEL => create_tenant;
        SetTenantSuspended = 24, since OLDEST_FEATURE_LEVEL => set_tenant_suspended;
        Recover = 25, since OLDEST_FEATURE_LEVEL => recover;
        CordonNode = 26, since OLDEST_FEATURE_LEVEL => cordon_node;
        RaiseFeatureLevel = 28, since RaiseFeatureLevel::feature_level => raise_feature_level;
        SetTenantQuota = 29, since QUOTA_LEVEL => set_tenant_quota;
        SetIssuingAuthority = 30, since AUTHORITY_LEVEL => set_issuing_authority;
        SetQuarantine = 31, since WORKER_RECOVERY_LEVEL => set_quarantine;
        SetServiceHalfLife = 32, since SERVICE_LEVEL => set_service_half_life;
        SetSpare = 33, since SPARE_LEVEL => set_spare;
        SetIsolation = 38, since SetIsolation::feature_level => set_isolation;
        SetResourceQuota = 40, since SetResourceQuota::feature_level => set_resource_quota;
        SetRetention = 42, since STORAGE_LEVEL => set_retention;
        DeleteContent = 44, since STORAGE_LEVEL => delete_content;
        SetTrustPolicy = 48, since APPRAISAL_LEVEL => set_trust_policy;
        AppraiseNode = 49, since APPRAISAL_LEVEL => appraise_node;
        SetSecret(Box) = 51, since SECRETS_LEVEL => set_secret;
        RemoveSecret = 52, since SECRETS_LEVEL => remove_secret;
        SetNetwork = 58, since NETWORK_LEVEL => set_network;
        RecordExec = 59, since RecordExec::feature_level => record_exec;
        SetSchedule(Box) = 61, since SetSchedule::feature_level => set_schedule;
        RemoveSchedule = 62, since AUTOMATION_LEVEL => remove_schedule;
        PauseSchedule = 63, since AUTOMATION_LEVEL => pause_schedule;
        CreateLoginToken(Box) = 71, since AUTOMATION_LEVEL => create_login_token;
        ReplaceSecretsKey = 82, since AUTOMATION_LEVEL => replace_secrets_key;
        FinishSecretsKey = 84, since AUTOMATION_LEVEL => finish_secrets_key;
        SetDisconnect = 85, since TOLERANCE_LEVEL => set_disconnect;
        DeclareOff = 86, since TOLERANCE_LEVEL => declare_off;
        SetPrices = 92, since BILLING_LEVEL => set_prices;
        SetQuotaCaps = 94, since BILLING_LEVEL => set_quota_caps;
        SetPreemption = 97, since SHARING_LEVEL => set_preemption;
        CreateWorkerToken = 100, since ELASTIC_LEVEL => create_worker_token;
        RemoveWorkersOfToken = 101, since ELASTIC_LEVEL => remove_workers_of_token;
        ExpireWorker = 102, since ELASTIC_LEVEL => expire_worker;
        AllowUnprovedResults = 104, since BUILD_LEVEL => allow_unproved_results;
        SetEntering = 105, since ENTERING_LEVEL => set_entering;
        SetTenantOwners = 111, since TRUST_LEVEL => set_tenant_owners;
        SetTenantUser = 112, since TRUST_LEVEL => set_tenant_user;
        SetSampling = 106, since TRUST_LEVEL => set_sampling;
        ClearSuspicion = 107, since TRUST_LEVEL => clear_suspicion;
        PruneUploads = 117, since TRUST_LEVEL => prune_uploads;
        AcceptTime = 119, since RESILIENCE_LEVEL => accept_time;
    }
    unaudited {
        Bootstrap = 1, since OLDEST_FEATURE_LEVEL => bootstrap;
        Submit = 2, since Submit::feature_level => submit;
        RegisterWorker = 3, since RegisterWorker::feature_level => register_worker;
        Plan = 4, since OLDEST_FEATURE_LEVEL => plan;
        Report = 5, since Report::feature_level => report;
        Cancel = 6, since OLDEST_FEATURE_LEVEL => cancel;
        Revoked = 8, since OLDEST_FEATURE_LEVEL => revoked;
        ChangeTimeout = 9, since OLDEST_FEATURE_LEVEL => change_timeout;
        SuspectWorker = 10, since OLDEST_FEATURE_LEVEL => suspect_worker;
        LoseWorker = 11, since OLDEST_FEATURE_LEVEL => lose_worker;
        QuarantineWorker = 12, since OLDEST_FEATURE_LEVEL => quarantine_worker;
        SetNodeVersion = 27, since OLDEST_FEATURE_LEVEL => set_node_version;
        RecordRefusals = 37, since AUDIT_LEVEL => record_refusals;
        ReleaseStorage = 43, since STORAGE_LEVEL => release_storage;
        VerifyTask = 45, since VERIFICATION_LEVEL => verify_task;
        StartVerification(Box) = 46, since VERIFICATION_LEVEL => start_verification;
        AbandonVerification = 47, since VERIFICATION_LEVEL => abandon_verification;
        LockSecrets = 53, since SECRETS_LEVEL => lock_secrets;
        StartScheduledRun = 64, since AUTOMATION_LEVEL => start_scheduled_run;
        SkipRuns = 65, since AUTOMATION_LEVEL => skip_runs;
        RecordWebhooks = 70, since AUTOMATION_LEVEL => record_webhooks;
        ReencryptSecrets = 83, since AUTOMATION_LEVEL => reencrypt_secrets;
        ExtendLease = 87, since TOLERANCE_LEVEL => extend_lease;
        CountWait = 88, since TOLERANCE_LEVEL => count_wait;
        RecordSeries = 89, since USAGE_LEVEL => record_series;
        RecordUpload = 90, since INPUTS_LEVEL => record_upload;
        ParkAttempt = 91, since INPUTS_LEVEL => park_attempt;
        MeterStorage = 93, since BILLING_LEVEL => meter_storage;
        ExpandStage = 95, since PIPELINE_LEVEL => expand_stage;
        ResolveTasks = 96, since PIPELINE_LEVEL => resolve_tasks;
        Preempt = 98, since SHARING_LEVEL => preempt;
        SaveState = 99, since SHARING_LEVEL => save_state;
        Requeue = 103, since BATCH_LEVEL => requeue;
        ReserveUpload = 115, since TRUST_LEVEL => reserve_upload;
        RecordBlobs = 116, since TRUST_LEVEL => record_blobs;
        StartChecks(Box) = 108, since TRUST_LEVEL => start_checks;
        OpenDeferred = 109, since TRUST_LEVEL => open_deferred;
        ConfirmTime = 118, since RESILIENCE_LEVEL => confirm_time;
        RewindSchedule = 120, since RESILIENCE_LEVEL => rewind_schedule;
        SetTally = 126, since PROJECT_LEVEL => set_tally;
    }
}
