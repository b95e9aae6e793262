package grey

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

// vanishing gives the answers, and stops accepting connections before the last one.
func vanishing(t *testing.T, answers ...answer) *Client {
	t.Helper()
	var server *fake
	last := answers[len(answers)-1]
	answers[len(answers)-1] = func(writer http.ResponseWriter) {
		server.Listener.Close()
		writer.Header().Set("Connection", "close")
		last(writer)
	}
	server, _ = serve(t, answers...)
	policy := RetryPolicy{Budget: 10, FirstWait: time.Millisecond, LongestWait: 10 * time.Millisecond}
	policy.Deadline = 300 * time.Millisecond
	return connect(t, Options{Address: server.URL, Retries: &policy})
}

func TestSubmissionThatBrokeIsRetriedUntilTheDeadlineAndNeverUnreachable(t *testing.T) {
	for name, answers := range map[string][]answer{
		"new connection": {breaking(nil, "")},
		// net/http repeats such a request by itself.
		"reused connection": {answering("{}"), breaking(nil, "")},
	} {
		client := vanishing(t, answers...)
		for range answers[1:] {
			if _, err := client.Job(within(t), "j1"); err != nil {
				t.Fatal(err)
			}
		}
		begun := time.Now()
		_, err := client.SubmitJob(within(t), JobRequest{})
		var broken *brokenError
		var unreachable *UnreachableError
		if !errors.As(err, &broken) || errors.As(err, &unreachable) || time.Since(begun) < 250*time.Millisecond {
			t.Error(name, err, time.Since(begun))
		}
	}
}

func TestSubmissionIsUnreachableOnlyAfterRefusalsWithoutAnEffect(t *testing.T) {
	unknown := refusing(500, `{"code":"outcome_unknown","detail":"lost","retry_after_ms":1}`)
	if _, err := vanishing(t, unknown).SubmitJob(within(t), JobRequest{}); !IsRefused(err, CodeOutcomeUnknown) {
		t.Error(err)
	}
	overloaded := refusing(503, `{"code":"overloaded","detail":"busy","retry_after_ms":1}`)
	var unreachable *UnreachableError
	// On a busy machine, the deadline can pass before the first retry.
	var err error
	for try := 0; try < 3 && !errors.As(err, &unreachable); try++ {
		_, err = vanishing(t, overloaded).SubmitJob(within(t), JobRequest{})
	}
	if !errors.As(err, &unreachable) {
		t.Error(err)
	}
}

func TestRefusalBeforeTheEndOfAnUploadIsReturnedAtOnce(t *testing.T) {
	var uploads atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		if request.URL.Path != "/v1/blobs" {
			fmt.Fprint(writer, `{"missing":["digest"]}`)
			return
		}
		uploads.Add(1)
		// The server of net/http would wait before it closes the connection.
		connection, _, err := writer.(http.Hijacker).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		const problem = `{"code":"forbidden","detail":"no"}`
		fmt.Fprintf(connection, "HTTP/1.1 403 Forbidden\r\nContent-Length: %d\r\n\r\n%s", len(problem), problem)
		connection.Close()
	}))
	defer server.Close()
	client, content := connect(t, Options{Address: server.URL}), make([]byte, 17<<20)
	// The failed write and the response race with each other.
	const rounds = 20
	for range [rounds]struct{}{} {
		if _, err := client.Upload(within(t), bytes.NewReader(content)); !IsRefused(err, CodeForbidden) {
			t.Fatal(err)
		}
	}
	if uploads.Load() != rounds {
		t.Errorf("%d uploads instead of %d", uploads.Load(), rounds)
	}
}
