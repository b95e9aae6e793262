package grey

import (
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestJobEventsContinueAfterTheLastOneUntilTheEnd(t *testing.T) {
	const (
		status  = "event: job\nid: 1.1\ndata: {\"id\":\"j1\",\"tasks\":1}\n\n"
		started = ": comment\n\nevent: attempt_started\nid: 2.1\n" +
			"data: {\"index\":2,\ndata: \"job\":\"j1\",\"task\":\"t1\",\"attempt\":1}\n\n"
		ended = "event: job_ended\nid: 3.1\ndata: {\"index\":3,\"job\":\"j1\",\"tasks\":1,\"failed\":0}\n\n"
	)
	server, client := serve(t,
		refusing(503, `{"code":"unavailable","detail":"no leader","retry_after_ms":1}`),
		// The half event is repeated.
		breaking(nil, status+started+"event: job_ended\nid: 3.1\nda"), answering(ended),
		func(writer http.ResponseWriter) { writer.WriteHeader(http.StatusNoContent) })
	events, err := client.JobEvents(within(t), "j1")
	if err != nil {
		t.Fatal(err)
	}
	defer events.Close()
	var kinds []string
	for events.Next() {
		event := events.Event()
		kinds = append(kinds, string(event.Kind)+" "+event.Job)
		if event.Kind == EventJob && event.Status.Tasks != 1 || event.Kind == EventAttemptStarted && event.Task != "t1" {
			t.Errorf("%+v", event)
		}
	}
	if found := strings.Join(kinds, ", "); events.Err() != nil || found != "job j1, attempt_started j1, job_ended j1" {
		t.Error(found, events.Err())
	}
	requests := server.seen(t, 4)
	for number, expected := range []string{"", "", "2.1", "3.1"} {
		if id := requests[number].header.Get("Last-Event-ID"); id != expected {
			t.Errorf("request %d: %q instead of %q", number, id, expected)
		}
	}
}

func TestEventsReportAGapWhenTheyBreakBeforeTheFirstOne(t *testing.T) {
	_, client := serve(t, breaking(nil, ": \n\n"),
		answering("event: lagged\nid: 5.1\ndata: {\"missed\":7}\n\n"), answering("event: submitted\ndata: 7\n\n"))
	events, err := client.Events(within(t))
	if err != nil {
		t.Fatal(err)
	}
	if !events.Next() || events.Event().Kind != EventLagged || events.Event().Missed != nil {
		t.Error(events.Event(), events.Err())
	}
	if !events.Next() || events.Event().Kind != EventLagged || *events.Event().Missed != 7 {
		t.Error(events.Event(), events.Err())
	}
	if events.Next() || events.Err() == nil || !strings.Contains(events.Err().Error(), "cannot be read") {
		t.Error(events.Event(), events.Err())
	}
}

func TestEventsAskAgainWhenTheServerStaysSilent(t *testing.T) {
	defer func(usual time.Duration) { silence = usual }(silence)
	silence = time.Second
	ended := make(chan struct{})
	defer close(ended)
	_, client := serve(t, answering("event: submitted\nid: 1.1\ndata: {}\n\n"),
		func(http.ResponseWriter) { <-ended }, answering("event: job_ended\nid: 2.1\ndata: {}\n\n"))
	events, err := client.Events(within(t))
	if err != nil {
		t.Fatal(err)
	}
	defer events.Close()
	for _, kind := range []EventKind{EventSubmitted, EventJobEnded} {
		if !events.Next() || events.Event().Kind != kind {
			t.Fatal(events.Event(), events.Err())
		}
	}
}

func TestEventsEndWithARefusalOrClose(t *testing.T) {
	_, client := serve(t, refusing(403, `{"code":"forbidden","detail":"no"}`), breaking(nil, ": \n\n"))
	if _, err := client.Events(within(t)); !IsRefused(err, CodeForbidden) {
		t.Error(err)
	}
	events, err := client.Events(within(t))
	if err != nil {
		t.Fatal(err)
	}
	if events.Close() != nil || events.Next() || events.Err() == nil {
		t.Error("a closed stream has events")
	}
}

// quiet holds a stream open without data for longer than heldAfter, and then breaks it.
func quiet(t *testing.T, header http.Header) answer {
	usual := heldAfter
	t.Cleanup(func() { heldAfter = usual })
	heldAfter = 10 * time.Millisecond
	return func(writer http.ResponseWriter) {
		for name, values := range header {
			writer.Header()[name] = values
		}
		writer.(http.Flusher).Flush()
		time.Sleep(200 * time.Millisecond)
		panic(http.ErrAbortHandler)
	}
}

func TestEventsForgetEarlierRetriesAfterAQuietStream(t *testing.T) {
	_, client := serve(t, quiet(t, nil), refusing(408, ""), answering("event: job_ended\nid: 2.1\ndata: {}\n\n"))
	events, err := client.Events(within(t))
	if err != nil {
		t.Fatal(err)
	}
	defer events.Close()
	events.idle = maxIdleRetries
	for _, kind := range []EventKind{EventLagged, EventJobEnded} {
		if !events.Next() || events.Event().Kind != kind {
			t.Fatal(events.Event(), events.Err())
		}
	}
}

func TestFollowLogsForgetsEarlierRetriesAfterAQuietStream(t *testing.T) {
	_, client := serve(t, quiet(t, attempt("1")), refusing(408, ""), logging("1", "one"))
	logs := client.FollowLogs(within(t), "t1", Stdout)
	defer logs.Close()
	logs.idle = maxIdleRetries
	if count, err := logs.Read(make([]byte, 10)); count != 3 {
		t.Error(count, err)
	}
}

func TestWaitAndFollowLogsOutlastAnOutageOfAnyLength(t *testing.T) {
	away := refusing(503, `{"code":"unavailable","detail":"no leader","retry_after_ms":1}`)
	server, _ := serve(t, away, refusing(502, ""), answering(`{"id":"j1","ended":true}`), away, logging("1", "one"))
	client := connect(t, Options{Address: server.URL, Token: "secret", Retries: &RetryPolicy{Budget: 1}})
	if job, err := client.WaitJob(within(t), "j1"); err != nil || !job.Ended {
		t.Fatal(job, err)
	}
	logs := client.FollowLogs(within(t), "t1", Stdout)
	defer logs.Close()
	logs.idle = maxIdleRetries
	if count, err := logs.Read(make([]byte, 10)); count != 3 {
		t.Error(count, err)
	}
}
