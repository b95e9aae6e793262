package grey

import "time"

// JobCreated is an accepted job. A majority of the servers has stored it.
type JobCreated struct {
	Job string `json:"job"`
	// FirstTask is followed by the other tasks without a gap.
	FirstTask string `json:"first_task"`
	Tasks     uint32 `json:"tasks"`
	// Duplicate tells whether an earlier submission with the same idempotency key created the job.
	Duplicate bool `json:"duplicate"`
}

// State is the state of a job or a task. Later versions can add others.
type State string

// A job is active until its last task ends, then it is completed, failed or cancelled.
const (
	StateActive    State = "active"
	StatePending   State = "pending"
	StateAssigned  State = "assigned"
	StateRunning   State = "running"
	StateCompleted State = "completed"
	StateFailed    State = "failed"
	StateCancelled State = "cancelled"
)

// HasEnded tells whether the state is final.
func (s State) HasEnded() bool {
	return s == StateCompleted || s == StateFailed || s == StateCancelled
}

// JobStatus is a job with the number of its tasks in each state.
type JobStatus struct {
	ID        string            `json:"id"`
	Name      string            `json:"name"`
	Tenant    string            `json:"tenant"`
	Submitter string            `json:"submitter"`
	Labels    map[string]string `json:"labels"`
	State     State             `json:"state"`
	// Ended tells whether all tasks have ended.
	Ended     bool      `json:"ended"`
	Counts    JobCounts `json:"counts"`
	FirstTask string    `json:"first_task"`
	Tasks     uint32    `json:"tasks"`
	// CreatedAtMS and EndedAtMS are milliseconds since 1970.
	CreatedAtMS int64  `json:"created_at_ms"`
	EndedAtMS   *int64 `json:"ended_at_ms"`
	// ContentDeleted tells whether a user has deleted its logs, output files and inputs.
	ContentDeleted bool `json:"content_deleted"`
}

// JobCounts has the number of tasks in each state.
type JobCounts struct {
	Pending   uint64 `json:"pending"`
	Assigned  uint64 `json:"assigned"`
	Running   uint64 `json:"running"`
	Completed uint64 `json:"completed"`
	Failed    uint64 `json:"failed"`
	Cancelled uint64 `json:"cancelled"`
}

// TaskStatus is a task.
type TaskStatus struct {
	ID      string   `json:"id"`
	Job     string   `json:"job"`
	Name    string   `json:"name"`
	Tenant  string   `json:"tenant"`
	Command []string `json:"command"`
	State   State    `json:"state"`
	// Reason explains the state where the state alone does not.
	Reason string `json:"reason"`
	// Attempt is the number of the attempt in flight or the latest one, 0 if there is none.
	Attempt uint32 `json:"attempt"`
	Worker  string `json:"worker"`
	// Item is GREY_ITEM of a task of an array, while its inputs are kept. Lists have it for failed tasks.
	Item string `json:"item"`
	// RunningMS is the time since the start of the running attempt. Lists of tasks do not have it.
	RunningMS uint64 `json:"running_ms"`
	// Result is nil before the end of an attempt.
	Result *TaskResult `json:"result"`
	// Verification is nil unless the task was run again for a comparison. Lists of tasks do not have it.
	Verification *Verification `json:"verification"`
}

// Verification is the comparison of a result with those of other workers.
type Verification struct {
	// Verdict is reproduced, not-reproducible or inconclusive; it is empty until the other workers have ended.
	Verdict string `json:"verdict"`
	Reason  string `json:"reason"`
}

// TaskResult is the result of an attempt.
type TaskResult struct {
	Task    string `json:"task"`
	Job     string `json:"job"`
	Attempt uint32 `json:"attempt"`
	// Outcome is exited, signaled, timed_out, cancelled or a word for a limit or a failure.
	Outcome string `json:"outcome"`
	// ExitCode is as in a shell: 124 after a timeout, 128 + n after signal n.
	ExitCode int `json:"exit_code"`
	// Message describes the outcome.
	Message         string  `json:"message"`
	Stdout          Content `json:"stdout"`
	Stderr          Content `json:"stderr"`
	Files           []File  `json:"files"`
	StartedAtMS     int64   `json:"started_at_ms"`
	DurationUS      int64   `json:"duration_us"`
	CPUTimeUS       int64   `json:"cpu_time_us"`
	PeakMemoryBytes uint64  `json:"peak_memory_bytes"`
	Sandbox         string  `json:"sandbox"`
	// Worker is the identity of the node.
	Worker string `json:"worker"`
}

// Duration is the running time of the attempt.
func (r *TaskResult) Duration() time.Duration { return time.Duration(r.DurationUS) * time.Microsecond }

// File is an output file.
type File struct {
	// Number names the file in [Client.Output].
	Number uint32 `json:"number"`
	// Path is relative to GREY_OUT. PathHex has its bytes if they are not UTF-8.
	Path    string `json:"path"`
	PathHex string `json:"path_hex"`
	Content
	Executable bool `json:"executable"`
}

// Cancelled is the result of a cancellation.
type Cancelled struct {
	Cancelled    uint64 `json:"cancelled"`
	AlreadyEnded uint64 `json:"already_ended"`
}

// ClusterStatus is the state of the cluster, as the contacted server reports it.
type ClusterStatus struct {
	// Cluster is the identity of the cluster.
	Cluster      string `json:"cluster"`
	Version      string `json:"version"`
	FeatureLevel uint32 `json:"feature_level"`
	Term         uint64 `json:"term"`
	// Leader is nil while the server knows no leader.
	Leader       *uint64 `json:"leader"`
	AppliedIndex uint64  `json:"applied_index"`
	JobsLive     uint64  `json:"jobs_live"`
	// LossesTolerated is the number of further servers that the cluster can lose.
	LossesTolerated *uint64 `json:"losses_tolerated"`
	// Refusing is the reason why the server refuses new tasks, or empty.
	Refusing string   `json:"refusing"`
	Workers  []Worker `json:"workers"`
}

// Worker is a worker and its load.
type Worker struct {
	ID            string            `json:"id"`
	Name          string            `json:"name"`
	Presence      string            `json:"presence"`
	Labels        map[string]string `json:"labels"`
	CPUMillicores uint64            `json:"cpu_millicores"`
	MemoryBytes   uint64            `json:"memory_bytes"`
	Slots         uint32            `json:"slots"`
	Held          uint32            `json:"held"`
	Sandbox       string            `json:"sandbox"`
	Tier          string            `json:"tier"`
}
