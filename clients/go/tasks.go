package grey

import (
	"context"
	"net/url"
	"strconv"
)

func taskPath(id, rest string) string { return "/v1/tasks/" + url.PathEscape(id) + rest }

// attemptQuery names an attempt, counted from 1; 0 means the latest one.
func attemptQuery(attempt uint32) url.Values {
	if attempt == 0 {
		return url.Values{}
	}
	return url.Values{"attempt": {strconv.FormatUint(uint64(attempt), 10)}}
}

// Task returns the status of a task such as t42.
func (c *Client) Task(ctx context.Context, id string) (*TaskStatus, error) {
	return result[TaskStatus](ctx, c, get(taskPath(id, ""), nil))
}

// WaitTask waits for the end of a task, including its retries, also through an outage.
func (c *Client) WaitTask(ctx context.Context, id string) (*TaskStatus, error) {
	return await(ctx, c, taskPath(id, ""), func(status *TaskStatus) bool { return status.State.HasEnded() })
}

// CancelTask cancels a task. It can be repeated.
func (c *Client) CancelTask(ctx context.Context, id string) (*Cancelled, error) {
	return c.cancel(ctx, taskPath(id, "/cancel"))
}

// Result returns the result of an attempt, counted from 1; 0 means the latest one.
func (c *Client) Result(ctx context.Context, task string, attempt uint32) (*TaskResult, error) {
	return result[TaskResult](ctx, c, get(taskPath(task, "/result"), attemptQuery(attempt)))
}

// Proof returns the signed proof of an attempt, counted from 1; 0 means the latest one. Package grey/proof verifies it.
func (c *Client) Proof(ctx context.Context, task string, attempt uint32) ([]byte, error) {
	document, err := result[[]byte](ctx, c, get(taskPath(task, "/proof"), attemptQuery(attempt)))
	if err != nil {
		return nil, err
	}
	return *document, nil
}

// Root returns the cluster's root file, which package grey/proof needs. A root file proves nothing about a cluster
// unless it comes over a channel that you trust.
func (c *Client) Root(ctx context.Context) ([]byte, error) {
	document, err := result[[]byte](ctx, c, get("/v1/cluster/root", nil))
	if err != nil {
		return nil, err
	}
	return *document, nil
}
