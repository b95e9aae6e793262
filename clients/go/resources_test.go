package grey

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestWaitPollsUntilTheEnd(t *testing.T) {
	server, client := serve(t,
		answering(`{"id":"j1","ended":false}`), answering(`{"id":"j1","ended":true,"state":"completed"}`),
		answering(`{"id":"t1","state":"running"}`),
		answering(`{"id":"t1","state":"failed","result":{"exit_code":3,"duration_us":5}}`))
	job, err := client.WaitJob(within(t), "j1")
	if err != nil || job.State != StateCompleted {
		t.Fatal(job, err)
	}
	task, err := client.WaitTask(within(t), "t1")
	if err != nil || task.Result.ExitCode != 3 || task.Result.Duration() != 5*time.Microsecond {
		t.Fatal(task, err)
	}
	if wait := server.seen(t, 4)[1].query["wait_ms"]; !reflect.DeepEqual(wait, []string{"30000"}) {
		t.Error(wait)
	}
}

func TestRequestsHaveTheirPathsAndQueries(t *testing.T) {
	for path, call := range map[string]func(*Client) error{
		"GET /v1/jobs/j%2F1":       func(c *Client) error { _, err := c.Job(within(t), "j/1"); return err },
		"GET /v1/tasks/t1":         func(c *Client) error { _, err := c.Task(within(t), "t1"); return err },
		"GET /v1/tasks/t1/result":  func(c *Client) error { _, err := c.Result(within(t), "t1", 0); return err },
		"GET /v1/cluster/root":     func(c *Client) error { _, err := c.Root(within(t)); return err },
		"POST /v1/jobs/j1/cancel":  func(c *Client) error { _, err := c.CancelJob(within(t), "j1"); return err },
		"POST /v1/tasks/t1/cancel": func(c *Client) error { _, err := c.CancelTask(within(t), "t1"); return err },
		"GET /v1/tasks/t1/proof?attempt=2": func(c *Client) error {
			_, err := c.Proof(within(t), "t1", 2)
			return err
		},
		"GET /v1/jobs?label=a%3D1&label=b&limit=5&name=n&state=failed": func(c *Client) error {
			_, err := c.Jobs(within(t), JobFilter{Name: "n", State: StateFailed, Labels: []string{"a=1", "b"}, Limit: 5})
			return err
		},
		"GET /v1/data":            func(c *Client) error { _, err := c.DataSets(within(t)); return err },
		"GET /v1/data/a@2":        func(c *Client) error { _, err := c.Data(within(t), "a@2"); return err },
		"GET /v1/data/a/versions": func(c *Client) error { _, err := c.DataVersions(within(t), "a"); return err },
		"DELETE /v1/data/a":       func(c *Client) error { _, err := c.DeleteData(within(t), "a"); return err },
		"POST /v1/data":           func(c *Client) error { _, err := c.AddData(within(t), DataRequest{}); return err },
		"GET /v1/jobs/j1/tasks?from=t7": func(c *Client) error {
			_, err := c.JobTasks(within(t), "j1", TaskFilter{From: "t7"})
			return err
		},
	} {
		server, client := serve(t, answering("{}"))
		if err := call(client); err != nil {
			t.Error(path, err)
		}
		got := server.seen(t, 1)[0]
		query := url.Values(got.query).Encode()
		if query != "" {
			query = "?" + query
		}
		sent := got.method + " " + (&url.URL{Path: got.path}).EscapedPath() + query
		if sent != strings.Replace(path, "%2F", "/", 1) {
			t.Errorf("%s instead of %s", sent, path)
		}
		_, refused := serve(t)
		if err := call(refused); !IsRefused(err, CodeInvalidRequest) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

const abcDigest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"

func TestUploadSendsOnlyMissingContentAndRepeatsIt(t *testing.T) {
	server, client := serve(t, answering(`{"missing":["`+abcDigest+`"]}`),
		refusing(503, `{"code":"overloaded","detail":"busy","retry_after_ms":1}`),
		answering(`{"digest":"`+abcDigest+`","size_bytes":3}`),
		answering(`{"missing":[]}`),
		answering(`{"missing":["`+abcDigest+`"]}`), answering(`{"digest":"00","size_bytes":3}`))
	content := strings.NewReader("xabc")
	if _, err := content.Seek(1, io.SeekStart); err != nil {
		t.Fatal(err)
	}
	stored, err := client.Upload(within(t), content)
	if err != nil || *stored != (Content{Digest: abcDigest, SizeBytes: 3}) {
		t.Fatal(stored, err)
	}
	if _, err := client.Upload(within(t), strings.NewReader("abc")); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Upload(within(t), strings.NewReader("abc")); err == nil {
		t.Error("content that changed was accepted")
	}
	requests := server.seen(t, 6)
	if requests[1].body != "abc" || requests[2].body != "abc" || requests[2].header.Get("Content-Length") != "3" {
		t.Errorf("%+v", requests)
	}
}

func TestOutputContinuesAfterABrokenConnection(t *testing.T) {
	server, client := serve(t, breaking(nil, "abc"), breaking(nil, ""), answering("def"), resultWithFile("abcdef"),
		answering("log"))
	output, err := client.Output(within(t), "t1", 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	if text, err := io.ReadAll(output); err != nil || string(text) != "abcdef" {
		t.Fatalf("%q %v", text, err)
	}
	if offset := server.seen(t, 4)[2].query["offset"]; !reflect.DeepEqual(offset, []string{"3"}) {
		t.Error(offset)
	}
	logs, err := client.Logs(within(t), "t1", Stderr, 0)
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(logs); err != nil || string(text) != "log" {
		t.Errorf("%q %v", text, err)
	}
	if err := logs.Close(); err != nil {
		t.Error(err)
	}
	if _, err := logs.Read(make([]byte, 1)); err == nil || logs.Close() != nil {
		t.Error("a closed reader can be read")
	}
	if _, err := client.Logs(within(t), "t1", Stdout, 0); !IsRefused(err, CodeInvalidRequest) {
		t.Error(err)
	}
}

// resultWithFile is a result whose file number 2 has this content.
func resultWithFile(content string) answer {
	return answering(fmt.Sprintf(`{"files": [{"number": 2, "digest": "%x"}]}`, sha256.Sum256([]byte(content))))
}

func TestResumedContentFailsIfItsBeginningWasDamagedOrOfAnotherAttempt(t *testing.T) {
	_, client := serve(t, breaking(nil, "xxx"), answering("def"), resultWithFile("abcdef"),
		breaking(attempt("1"), "abc"), logging("2", "def"))
	for _, open := range []func() (io.ReadCloser, error){
		func() (io.ReadCloser, error) { return client.Output(within(t), "t1", 2, 1) },
		func() (io.ReadCloser, error) { return client.Logs(within(t), "t1", Stdout, 0) },
	} {
		content, err := open()
		if err != nil {
			t.Fatal(err)
		}
		if text, err := io.ReadAll(content); err != errChanged {
			t.Errorf("%q %v", text, err)
		}
		content.Close()
	}
}

func attempt(number string) http.Header { return http.Header{"Grey-Attempt": {number}} }

func logging(number, text string) answer {
	return func(writer http.ResponseWriter) {
		writer.Header().Set("Grey-Attempt", number)
		answering(text)(writer)
	}
}

func TestFollowLogsReadsEachAttemptOnceAndContinuesBrokenOnes(t *testing.T) {
	ended := func(writer http.ResponseWriter) { writer.WriteHeader(http.StatusNoContent) }
	server, client := serve(t, breaking(attempt("1"), "one "), logging("1", "more\n"), breaking(attempt("2"), "lost"),
		// The second attempt was lost with its worker, so the offset fits no longer.
		logging("3", "wrong offset"), logging("3", "three\n"), ended)
	logs := client.FollowLogs(within(t), "t1", Stdout)
	defer logs.Close()
	var text strings.Builder
	var last uint32
	buffer := make([]byte, 100)
	for {
		count, err := logs.Read(buffer)
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if logs.Attempt() != last {
			last = logs.Attempt()
			text.WriteString("#")
		}
		text.Write(buffer[:count])
	}
	if text.String() != "#one more\n#lost#three\n" {
		t.Errorf("%q", text.String())
	}
	requests := server.seen(t, 6)
	for number, expected := range []string{"0 0", "0 4", "1 0", "1 4", "2 0", "3 0"} {
		query := requests[number].query
		if found := query["after"][0] + " " + query["offset"][0]; found != expected {
			t.Errorf("request %d: %s instead of %s", number, found, expected)
		}
	}
}

func TestFollowLogsHasTheRestOfAFirstAttemptThatEndedMeanwhile(t *testing.T) {
	ended := func(writer http.ResponseWriter) { writer.WriteHeader(http.StatusNoContent) }
	_, client := serve(t, breaking(attempt("1"), "one "), logging("2", "wrong offset"), logging("1", "more "),
		logging("2", "two"), ended)
	logs := client.FollowLogs(within(t), "t1", Stdout)
	defer logs.Close()
	if text, err := io.ReadAll(logs); string(text) != "one more two" || err != nil {
		t.Errorf("%q, %v", text, err)
	}
}

func TestFollowLogsEndsWithARefusalOrClose(t *testing.T) {
	_, client := serve(t, refusing(404, `{"code":"not_found","detail":"no task"}`))
	if _, err := io.ReadAll(client.FollowLogs(within(t), "t1", Stdout)); !IsRefused(err, CodeNotFound) {
		t.Error(err)
	}
	logs := client.FollowLogs(within(t), "t1", Stdout)
	if _, err := logs.Read(nil); logs.Close() != nil || err == nil {
		t.Error("a closed reader can be read")
	}
}

func TestCloseEndsAReaderThatWaitsInAnotherGoroutine(t *testing.T) {
	released := make(chan struct{})
	defer close(released)
	silent := func(writer http.ResponseWriter) {
		writer.Header().Set("Grey-Attempt", "1")
		writer.Write([]byte("event: submitted\ndata: {}\n\n"))
		writer.(http.Flusher).Flush()
		<-released
	}
	_, client := serve(t, silent, silent)
	logs := client.FollowLogs(within(t), "t1", Stdout)
	if _, err := logs.Read(make([]byte, 100)); err != nil {
		t.Fatal(err)
	}
	// The outcome is the same if Close comes first.
	time.AfterFunc(50*time.Millisecond, func() { logs.Close() })
	if _, err := io.ReadAll(logs); err == nil {
		t.Error("a closed reader has reached the end")
	}
	events, err := client.Events(within(t))
	if err != nil || !events.Next() {
		t.Fatal(err)
	}
	time.AfterFunc(50*time.Millisecond, func() { events.Close() })
	if events.Next() || events.Err() == nil {
		t.Error("a closed stream has events")
	}
}

func TestRetriesAfterFailuresKeepTheDefaultForLostWorkers(t *testing.T) {
	for wanted, retries := range map[string]Retries{
		`{"failure":2}`:                    {Failure: 2},
		`{"failure":0,"infrastructure":0}`: {Infrastructure: Value[uint32](0)},
	} {
		if sent, err := json.Marshal(retries); err != nil || string(sent) != wanted {
			t.Errorf("sent %s, %v; wanted %s", sent, err, wanted)
		}
	}
}

func TestSurroundingsOfATaskHaveTheNamesOfTheAPI(t *testing.T) {
	content := Content{Digest: "d", SizeBytes: 1}
	task := TaskRequest{Image: &content, Trees: []Tree{{"/opt", content}}, Mounts: []Mount{{Name: "data"}}}
	wanted := `{"image":{"digest":"d","size_bytes":1},"trees":[{"path":"/opt","digest":"d","size_bytes":1}],` +
		`"mounts":[{"name":"data"}]}`
	if sent, err := json.Marshal(task); err != nil || string(sent) != wanted {
		t.Errorf("sent %s, %v", sent, err)
	}
}
