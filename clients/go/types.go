package grey

import "time"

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
