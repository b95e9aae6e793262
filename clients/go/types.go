package grey

import (
	"slices"
	"time"
)

// Value returns a pointer to a value, for optional fields of requests.
func Value[T any](value T) *T { return &value }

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

// Duration is the running time of the attempt.
func (r *TaskResult) Duration() time.Duration { return time.Duration(r.DurationUS) * time.Microsecond }

// NoteKind is the fact that a note of a result states. Later versions can add others.
type NoteKind string

// The kinds of notes. Grey documents them with the HTTP API.
const (
	NoteFilesLeftOut      NoteKind = "files_left_out"
	NoteFilesRemoved      NoteKind = "files_removed"
	NoteProcessesKilled   NoteKind = "processes_killed"
	NoteNewFilesDropped   NoteKind = "new_files_dropped"
	NoteCachesSkipped     NoteKind = "caches_skipped"
	NoteLeaseExpired      NoteKind = "lease_expired"
	NoteReturned          NoteKind = "returned"
	NoteCheckpointDropped NoteKind = "checkpoint_dropped"
	NoteRemark            NoteKind = "remark"
)

// Any other kind may mean a loss, also one of a later version: a needless warning does less harm than a missing one.
var harmlessNotes = []NoteKind{
	NoteNewFilesDropped, NoteCachesSkipped, NoteLeaseExpired, NoteReturned, NoteCheckpointDropped, NoteRemark,
}

// IsIncomplete tells whether the result may lack something that its command would have left in a shell.
func (r *TaskResult) IsIncomplete() bool {
	return slices.ContainsFunc(r.Notes, func(note ResultNote) bool { return !slices.Contains(harmlessNotes, note.Kind) })
}
