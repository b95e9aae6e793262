package grey

import (
	"context"
	"net/url"
	"strconv"
	"time"
)

// pollTime is the length of a long poll. The cluster's limit is 60 s.
const pollTime = 30 * time.Second

// SubmitJob submits a job. It returns when a majority of the servers has stored it.
func (c *Client) SubmitJob(ctx context.Context, job JobRequest) (*JobCreated, error) {
	if job.Tenant == "" {
		job.Tenant = c.tenant
	}
	sent, err := post("/v1/jobs", nil, job)
	if err != nil {
		return nil, err
	}
	if sent, err = sent.withKey(job.IdempotencyKey); err != nil {
		return nil, err
	}
	return result[JobCreated](ctx, c, sent)
}

// Job returns the status of a job such as j7.
func (c *Client) Job(ctx context.Context, id string) (*JobStatus, error) {
	return result[JobStatus](ctx, c, get("/v1/jobs/"+url.PathEscape(id), nil))
}

// WaitJob waits until all tasks of a job have ended, also through an outage. Whether they succeeded is in the status.
func (c *Client) WaitJob(ctx context.Context, id string) (*JobStatus, error) {
	return await(ctx, c, "/v1/jobs/"+url.PathEscape(id), func(status *JobStatus) bool { return status.Ended })
}

// CancelJob cancels all tasks of a job that have not ended. It can be repeated.
func (c *Client) CancelJob(ctx context.Context, id string) (*Cancelled, error) {
	return c.cancel(ctx, "/v1/jobs/"+url.PathEscape(id)+"/cancel")
}

func (c *Client) cancel(ctx context.Context, path string) (*Cancelled, error) {
	sent, err := post(path, nil, nil)
	if err != nil {
		return nil, err
	}
	return result[Cancelled](ctx, c, sent)
}

// JobFilter selects jobs of a list. Zero values select all.
type JobFilter struct {
	Tenant, Name string
	State        State
	// Labels are KEY=VALUE, or KEY for any value.
	Labels []string
	// Before continues after a page: it is the page's Next.
	Before string
	// Limit is the size of a page, at most 1,000; 0 means 100.
	Limit int
}

// Jobs lists jobs, newest first.
func (c *Client) Jobs(ctx context.Context, filter JobFilter) (*JobPage, error) {
	query := queryOf("tenant", filter.Tenant, "name", filter.Name, "state", string(filter.State), "before", filter.Before)
	addLimit(query, filter.Limit)
	for _, label := range filter.Labels {
		query.Add("label", label)
	}
	return result[JobPage](ctx, c, get("/v1/jobs", query))
}

// TaskFilter selects tasks of a job. Zero values select all.
type TaskFilter struct {
	State State
	// From continues after a page: it is the page's Next.
	From string
	// Limit is the size of a page, at most 1,000; 0 means 100.
	Limit int
}

// JobTasks lists the tasks of a job.
func (c *Client) JobTasks(ctx context.Context, id string, filter TaskFilter) (*TaskPage, error) {
	query := queryOf("state", string(filter.State), "from", filter.From)
	addLimit(query, filter.Limit)
	return result[TaskPage](ctx, c, get("/v1/jobs/"+url.PathEscape(id)+"/tasks", query))
}

// Cluster returns the state of the cluster. A token of a tenant may not read it.
func (c *Client) Cluster(ctx context.Context) (*ClusterStatus, error) {
	return result[ClusterStatus](ctx, c, get("/v1/cluster", nil))
}

// result sends a request and returns the document of its response.
func result[T any](ctx context.Context, c *Client, sent request) (*T, error) {
	document := new(T)
	if err := c.call(ctx, sent, document); err != nil {
		return nil, err
	}
	return document, nil
}

func polling() url.Values {
	return url.Values{"wait_ms": {strconv.FormatInt(pollTime.Milliseconds(), 10)}}
}

// queryOf makes a query of names and values, without the empty ones.
func queryOf(pairs ...string) url.Values {
	query := url.Values{}
	for at := 0; at+1 < len(pairs); at += 2 {
		if pairs[at+1] != "" {
			query.Set(pairs[at], pairs[at+1])
		}
	}
	return query
}

func addLimit(query url.Values, limit int) {
	if limit != 0 {
		query.Set("limit", strconv.Itoa(limit))
	}
}
