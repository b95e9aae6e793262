package grey

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// Code names the kind of a refusal. Codes stay the same in later versions, which can add others.
type Code string

// The codes that programs most often handle. Grey documents all of them with the HTTP API.
const (
	CodeInvalidRequest      Code = "invalid_request"
	CodeOutOfBounds         Code = "out_of_bounds"
	CodeUnauthorized        Code = "unauthorized"
	CodeForbidden           Code = "forbidden"
	CodeNotFound            Code = "not_found"
	CodeNotRetained         Code = "not_retained"
	CodeNotEnded            Code = "not_ended"
	CodeHasEnded            Code = "has_ended"
	CodeConflict            Code = "conflict"
	CodeIdempotencyConflict Code = "idempotency_conflict"
	CodeQueueFull           Code = "queue_full"
	CodeQuotaExceeded       Code = "quota_exceeded"
	CodeQuotaInUse          Code = "quota_in_use"
	CodeRateExceeded        Code = "rate_exceeded"
	CodeOverloaded          Code = "overloaded"
	CodeOutcomeUnknown      Code = "outcome_unknown"
	CodeUnavailable         Code = "unavailable"
	CodeDiskFull            Code = "disk_full"
)

// Reason names the case of a refusal whose code has several. Later versions can add others.
type Reason string

// The reasons of refusals. Grey documents them with the HTTP API.
const (
	ReasonBlobNotSent      Reason = "blob_not_sent"
	ReasonDigestMismatch   Reason = "digest_mismatch"
	ReasonContentDeleted   Reason = "content_deleted"
	ReasonUnknownEndpoint  Reason = "unknown_endpoint"
	ReasonUnknownParameter Reason = "unknown_parameter"
	ReasonUnknownField     Reason = "unknown_field"
	// Deprecated: No server sends it.
	ReasonUnknownIsolation Reason = "unknown_isolation"
)

// Refusal is the error of a request that the cluster refused.
type Refusal struct {
	// Status is the HTTP status.
	Status int `json:"status"`
	// Code is empty if something other than Grey responded, such as a proxy.
	Code   Code   `json:"code"`
	Title  string `json:"title"`
	Detail string `json:"detail"`
	// Reason is empty unless the code has several cases.
	Reason Reason `json:"reason"`
	// Job has the key of a submission that is refused with [CodeIdempotencyConflict].
	Job string `json:"job"`
	// Field names the field at fault, if any.
	Field string `json:"field"`
	Hint  string `json:"hint"`
	// Limit is the violated limit, and Usage its current use, if known.
	Limit *uint64 `json:"limit"`
	Usage *uint64 `json:"usage"`
	// RetryAfterMS is the time to wait before a retry; 0 if a retry is pointless or the time is unknown.
	RetryAfterMS uint64 `json:"retry_after_ms"`
}

func (r *Refusal) Error() string {
	var text strings.Builder
	fmt.Fprintf(&text, "grey: %s", r.Detail)
	if r.Code != "" {
		fmt.Fprintf(&text, " (%s)", r.Code)
	}
	if r.Hint != "" {
		fmt.Fprintf(&text, "; %s", r.Hint)
	}
	return text.String()
}

func (r *Refusal) retryAfter() time.Duration {
	const longest = 24 * time.Hour
	if r.RetryAfterMS > uint64(longest/time.Millisecond) {
		return longest
	}
	return time.Duration(r.RetryAfterMS) * time.Millisecond
}

// IsRefused tells whether an error is a refusal with a code.
func IsRefused(err error, code Code) bool {
	var refusal *Refusal
	return errors.As(err, &refusal) && refusal.Code == code
}

// UnreachableError means that no server of the cluster accepted a connection. The request had no effect.
type UnreachableError struct {
	// Addresses are those that were tried, separated by commas.
	Addresses string
	Err       error
}

func (e *UnreachableError) Error() string {
	return fmt.Sprintf("grey: no server responds at %s: %v", e.Addresses, e.Err)
}

func (e *UnreachableError) Unwrap() error { return e.Err }
