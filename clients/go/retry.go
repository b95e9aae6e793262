package grey

import (
	"context"
	"errors"
	"math/rand"
	"net/http"
	"sync"
	"time"
)

// RetryPolicy limits the retries of a client. A retry waits for the time that the server asked for (Retry-After), and
// for a random part of a time that doubles with each retry.
type RetryPolicy struct {
	// Budget is the number of retries before requests have to succeed again. Each success returns a tenth of a retry.
	// Retries while no server accepts connections do not count. With 0 there are no retries.
	Budget int
	// FirstWait and LongestWait bound the random part.
	FirstWait, LongestWait time.Duration
	// Deadline is the time after the start of a request when no further attempt begins.
	Deadline time.Duration
}

// DefaultRetries is the policy of the command line.
func DefaultRetries() RetryPolicy {
	return RetryPolicy{
		Budget:      100,
		FirstWait:   100 * time.Millisecond,
		LongestWait: 5 * time.Second,
		Deadline:    time.Minute,
	}
}

// retryCost and successReturn are thousandths of a retry.
const (
	retryCost     = 1_000
	successReturn = 100
)

type retries struct {
	policy RetryPolicy
	mutex  sync.Mutex
	// left is the budget in thousandths of a retry.
	left int
}

func newRetries(policy RetryPolicy) *retries {
	return &retries{policy: policy, left: policy.Budget * retryCost}
}

func (r *retries) succeeded() {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.left = min(r.left+successReturn, r.policy.Budget*retryCost)
}

func (r *retries) take() bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.left < retryCost {
		return false
	}
	r.left -= retryCost
	return true
}

// attempts are those of one request.
type attempts struct {
	retries *retries
	begun   time.Time
	ceiling time.Duration
}

func (r *retries) begin() *attempts {
	return &attempts{retries: r, begun: time.Now(), ceiling: r.policy.FirstWait}
}

// wait waits before another attempt. It returns the given error if that is final, and the context's if it ends first.
func (a *attempts) wait(ctx context.Context, err error, inTouch bool) error {
	asked, isWorth := worthRetry(err, inTouch)
	if !isWorth || ctx.Err() != nil {
		return err
	}
	pause := asked
	if a.ceiling > 0 {
		pause += time.Duration(rand.Int63n(int64(a.ceiling) + 1))
	}
	// The budget protects servers, and a failed connection has loaded none.
	var unreachable *UnreachableError
	isFree := errors.As(err, &unreachable) && a.retries.policy.Budget > 0
	if time.Since(a.begun)+pause > a.retries.policy.Deadline || !isFree && !a.retries.take() {
		return err
	}
	a.ceiling = min(2*a.ceiling, a.retries.policy.LongestWait)
	return sleep(ctx, pause)
}

// worthRetry returns the time that the server asked for. Every request of this client can be repeated safely: it
// reads, it has an idempotency key, or repeating it changes nothing.
func worthRetry(err error, inTouch bool) (time.Duration, bool) {
	var refusal *Refusal
	if errors.As(err, &refusal) {
		switch refusal.Status {
		case http.StatusRequestTimeout:
			return 0, true
		case http.StatusTooManyRequests, http.StatusServiceUnavailable, http.StatusInsufficientStorage:
			// A proxy without a ready server sends no code.
			isOfProxy := refusal.Code == "" && refusal.Status == http.StatusServiceUnavailable
			return refusal.retryAfter(), refusal.RetryAfterMS > 0 || isOfProxy
		case http.StatusBadGateway, http.StatusGatewayTimeout:
			return refusal.retryAfter(), true
		}
		return refusal.retryAfter(), refusal.Code == CodeOutcomeUnknown
	}
	var unreachable *UnreachableError
	if errors.As(err, &unreachable) {
		// Without an earlier response the address may be wrong.
		return 0, inTouch
	}
	var broken *brokenError
	return 0, errors.As(err, &broken)
}

// isOutage reports whether servers that have responded before are away. Their tasks go on meanwhile, so waits and
// streams do too, unless the client has no retries. The tasks of a local cluster end with it.
func (c *Client) isOutage(err error) bool {
	if !c.inTouch.Load() || c.addresses[0].socket != "" || c.retries.policy.Budget == 0 {
		return false
	}
	var refusal *Refusal
	if errors.As(err, &refusal) {
		isOfProxy := refusal.Status >= http.StatusBadGateway && refusal.Status <= http.StatusGatewayTimeout
		return refusal.Code == CodeUnavailable || refusal.Code == "" && isOfProxy
	}
	var unreachable *UnreachableError
	return errors.As(err, &unreachable) || errors.Is(err, errNoAnswer)
}

// await polls a status until it has ended.
func await[T any](ctx context.Context, c *Client, path string, hasEnded func(*T) bool) (*T, error) {
	for {
		status, err := result[T](ctx, c, get(path, polling()))
		if err != nil && ctx.Err() == nil && c.isOutage(err) {
			err = sleep(ctx, streamPause)
		} else if err == nil && hasEnded(status) {
			return status, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

func sleep(ctx context.Context, pause time.Duration) error {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}
