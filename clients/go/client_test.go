package grey

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var hello = JobRequest{Tasks: []TaskRequest{{Command: []string{"echo", "hello"}, Priority: Value(uint8(0))}}}

const created = `{"job":"j3","first_task":"t3","tasks":1,"duplicate":false}`

func TestSubmitJobRepeatsTheSameRequestUntilItIsAccepted(t *testing.T) {
	server, client := serve(t,
		refusing(503, `{"code":"overloaded","detail":"busy","retry_after_ms":1}`),
		breaking(nil, ""),
		refusing(500, `{"code":"outcome_unknown","detail":"perhaps","retry_after_ms":1}`),
		refusing(502, "<html>"),
		refusing(408, `{"code":"request_timeout","detail":"slow"}`),
		answering(created))
	job, err := client.SubmitJob(within(t), hello)
	if err != nil || job.Job != "j3" {
		t.Fatal(job, err)
	}
	requests := server.seen(t, 6)
	for _, request := range requests {
		if request.body != `{"tasks":[{"command":["echo","hello"],"priority":0}]}` {
			t.Errorf("body %s", request.body)
		}
		key := request.header.Get("Idempotency-Key")
		if len(key) != 32 || key != requests[0].header.Get("Idempotency-Key") {
			t.Errorf("key %q", key)
		}
		if request.header.Get("Authorization") != "Bearer secret" || request.path != "/v1/jobs" {
			t.Errorf("%+v", request)
		}
	}
}

func TestSubmitJobSendsTheKeyOfItsCaller(t *testing.T) {
	server, client := serve(t, answering(created))
	job := hello
	job.IdempotencyKey = "nightly-1"
	if _, err := client.SubmitJob(within(t), job); err != nil {
		t.Fatal(err)
	}
	if key := server.seen(t, 1)[0].header.Get("Idempotency-Key"); key != "nightly-1" {
		t.Error(key)
	}
}

func TestFinalRefusalIsReturnedAtOnceWithItsReason(t *testing.T) {
	const body = `{"code":"out_of_bounds","detail":"too many","field":"tasks","limit":7,"hint":"split it"}`
	_, client := serve(t, refusing(422, body))
	_, err := client.SubmitJob(within(t), hello)
	var refusal *Refusal
	if !errors.As(err, &refusal) || !IsRefused(err, CodeOutOfBounds) || *refusal.Limit != 7 {
		t.Fatal(err)
	}
	if text := err.Error(); text != "grey: too many (out_of_bounds); split it" {
		t.Error(text)
	}
	_, client = serve(t, refusing(404, "nginx"))
	if _, err := client.Job(within(t), "j1"); err == nil || !strings.Contains(err.Error(), "may not be Grey") {
		t.Error(err)
	}
	_, client = serve(t, answering("nginx"))
	if _, err := client.Job(within(t), "j1"); err == nil || !strings.Contains(err.Error(), "cannot be read") {
		t.Error(err)
	}
}

func TestRetryAfterHeaderCounts(t *testing.T) {
	after := func(writer http.ResponseWriter) {
		writer.Header().Set("Retry-After", "1")
		writer.WriteHeader(http.StatusServiceUnavailable)
	}
	_, client := serve(t, after, answering(`{"id":"j1","ended":true}`))
	begun := time.Now()
	if _, err := client.Job(within(t), "j1"); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(begun); took < time.Second {
		t.Errorf("the retry came after %s", took)
	}
}

func TestSubmitJobRefusesAKeyThatNoHeaderCanHave(t *testing.T) {
	server, client := serve(t)
	job := hello
	job.IdempotencyKey = "order-1\n"
	if _, err := client.SubmitJob(within(t), job); err == nil || !strings.Contains(err.Error(), "control character") {
		t.Error(err)
	}
	server.seen(t, 0)
}

func TestRefusalOfAProxyIsRetried(t *testing.T) {
	_, client := serve(t, refusing(503, "<html>"), refusing(502, "<html>"), answering(created))
	if _, err := client.SubmitJob(within(t), hello); err != nil {
		t.Error(err)
	}
}

func TestRetriesWithoutAServerLeaveTheBudget(t *testing.T) {
	retries := newRetries(RetryPolicy{Budget: 1, Deadline: time.Minute})
	attempts := retries.begin()
	for range make([]struct{}, 3) {
		if err := attempts.wait(within(t), &UnreachableError{}, true); err != nil {
			t.Fatal(err)
		}
	}
	if !retries.take() {
		t.Error("the budget is used up")
	}
}

func TestRetriesEndWithBudgetAndDeadline(t *testing.T) {
	later := refusing(503, `{"code":"unavailable","detail":"no leader","retry_after_ms":1}`)
	server, _ := serve(t, later, later, later, later)
	client := connect(t, Options{Address: server.URL, Retries: &RetryPolicy{Budget: 2, Deadline: time.Minute}})
	if _, err := client.Job(within(t), "j1"); !IsRefused(err, CodeUnavailable) {
		t.Error(err)
	}
	server.seen(t, 3)
	client = connect(t, Options{Address: server.URL, Retries: &RetryPolicy{Budget: 2}})
	if _, err := client.Job(within(t), "j1"); !IsRefused(err, CodeUnavailable) {
		t.Error(err)
	}
	server.seen(t, 4)
}

func TestSuccessesReturnTheBudget(t *testing.T) {
	retries := newRetries(RetryPolicy{Budget: 1})
	if !retries.take() || retries.take() {
		t.Fatal("the budget is not 1")
	}
	for range make([]struct{}, 20) {
		retries.succeeded()
	}
	if !retries.take() || retries.take() {
		t.Error("20 successes did not return exactly the budget")
	}
}

func TestUnreachableServerIsReplacedByAnother(t *testing.T) {
	closed := httptest.NewServer(nil)
	closed.Close()
	server, _ := serve(t, answering(`{"id":"j1","ended":true}`), answering(`{"id":"j1","ended":true}`))
	client := connect(t, Options{Address: closed.URL + "," + server.URL})
	for range [2]struct{}{} {
		if _, err := client.WaitJob(within(t), "j1"); err != nil {
			t.Fatal(err)
		}
	}
	server.seen(t, 2)
	_, err := connect(t, Options{Address: closed.URL}).Job(within(t), "j1")
	var unreachable *UnreachableError
	if !errors.As(err, &unreachable) || !strings.Contains(err.Error(), closed.URL) {
		t.Error(err)
	}
}

func TestRequestEndsWithItsContext(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	_, client := serve(t, func(http.ResponseWriter) { <-release })
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if _, err := client.Job(ctx, "j1"); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

func TestRedirectIsNotFollowed(t *testing.T) {
	_, client := serve(t, func(writer http.ResponseWriter) {
		writer.Header().Set("Location", "/elsewhere")
		writer.WriteHeader(http.StatusFound)
	})
	var refusal *Refusal
	if _, err := client.Job(within(t), "j1"); !errors.As(err, &refusal) || refusal.Status != http.StatusFound {
		t.Error(err)
	}
}

func TestHTTPSTrustsOnlyTheGivenRoot(t *testing.T) {
	handler := http.HandlerFunc(func(writer http.ResponseWriter, _ *http.Request) {
		answering(`{"id":"j1"}`)(writer)
	})
	server := httptest.NewTLSServer(handler)
	defer server.Close()
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	file := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(file, root, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GREY_ADDR", server.URL)
	t.Setenv("GREY_TOKEN", "secret\n")
	t.Setenv("GREY_CA", file)
	client, err := FromEnvironment()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Job(within(t), "j1"); err != nil {
		t.Error(err)
	}
	stranger := connect(t, Options{Address: server.URL, RootCertificates: otherRoot(t)})
	if _, err := stranger.Job(within(t), "j1"); err == nil || !strings.Contains(err.Error(), "certificate of this cluster") {
		t.Error(err)
	}
	misnamed := connect(t, Options{Address: strings.Replace(server.URL, "127.0.0.1", "localhost", 1), RootCertificates: root})
	if _, err := misnamed.Job(within(t), "j1"); err == nil || !strings.Contains(err.Error(), "GREY_CERTIFICATE_NAMES") {
		t.Error(err)
	}
	for name, options := range map[string]Options{
		"no root":       {Address: server.URL},
		"no PEM":        {Address: server.URL, RootCertificates: []byte("x")},
		"spaced token":  {Address: server.URL, RootCertificates: root, Token: "a b"},
		"other address": {Address: "ftp://a"},
	} {
		if _, err := New(options); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
	t.Setenv("GREY_CA", file+"x")
	if _, err := FromEnvironment(); err == nil || !strings.Contains(err.Error(), "GREY_CA") {
		t.Error(err)
	}
}

func otherRoot(t *testing.T) []byte {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), IsCA: true, NotAfter: time.Now().Add(time.Hour)}
	encoded, err := x509.CreateCertificate(nil, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: encoded})
}

func TestFromEnvironmentUsesTheSocketOfTheLocalCluster(t *testing.T) {
	// The path of a socket has at most some 100 bytes.
	directory, err := os.MkdirTemp("", "grey")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(directory)
	listener, err := net.Listen("unix", filepath.Join(directory, "grey.sock"))
	if err != nil {
		t.Skip("this system has no Unix sockets:", err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{
		Handler: http.HandlerFunc(func(writer http.ResponseWriter, _ *http.Request) {
			answering(`{"version":"1"}`)(writer)
		}),
	}}
	server.Start()
	defer server.Close()
	t.Setenv("GREY_ADDR", "")
	t.Setenv("GREY_DATA", directory)
	t.Setenv("GREY_CONTEXT", "production")
	if _, err := FromEnvironment(); err == nil {
		t.Error("the local cluster stands in for a context")
	}
	t.Setenv("GREY_CONTEXT", "local")
	client, err := FromEnvironment()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if status, err := client.Cluster(within(t)); err != nil || status.Version != "1" {
		t.Error(status, err)
	}
}

func TestLocalDirectoryFollowsTheEnvironment(t *testing.T) {
	home := t.TempDir()
	t.Setenv("GREY_DATA", "")
	t.Setenv("XDG_DATA_HOME", "relative")
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	if found, err := LocalDirectory(); err != nil || found != filepath.Join(home, ".local", "share", "grey") {
		t.Error(found, err)
	}
	t.Setenv("XDG_DATA_HOME", home)
	if found, err := LocalDirectory(); err != nil || found != filepath.Join(home, "grey") {
		t.Error(found, err)
	}
}

func TestTaskHasItsVerification(t *testing.T) {
	verification := `{"verdict":"inconclusive","reason":"no worker","results":[{}]}`
	_, client := serve(t, answering(`{"id":"t1","verification":`+verification+`}`))
	task, err := client.Task(within(t), "t1")
	if err != nil {
		t.Fatal(err)
	}
	if got := task.Verification; got.Verdict != "inconclusive" || got.Reason != "no worker" || len(got.Results) != 1 {
		t.Error(task, err)
	}
}

func TestJobsWithoutTenantGetThatOfTheEnvironment(t *testing.T) {
	server, _ := serve(t, answering(`{}`), answering(`{}`))
	t.Setenv("GREY_ADDR", server.URL)
	t.Setenv("GREY_CA", "")
	t.Setenv("GREY_TENANT", "lab")
	client, err := FromEnvironment()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for _, tenant := range []string{"", "own"} {
		if _, err := client.SubmitJob(within(t), JobRequest{Tenant: tenant}); err != nil {
			t.Fatal(err)
		}
	}
	requests := server.seen(t, 2)
	for number, expected := range []string{`"tenant":"lab"`, `"tenant":"own"`} {
		if body := requests[number].body; !strings.Contains(body, expected) {
			t.Errorf("%s lacks %s", body, expected)
		}
	}
}

func TestTaskComesBeforeTheMachineWhoseUsersNeedAToken(t *testing.T) {
	home := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(home, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for _, name := range []string{"GREY_ADDR", "GREY_TOKEN", "GREY_CONTEXT", "GREY_DATA", "GREY_TASK_CONTEXT"} {
		t.Setenv(name, "")
	}
	t.Setenv("HOME", home)
	t.Setenv("GREY_MACHINE_CONTEXT", write("machine", `{"name": "of-test", "addresses": ["http://127.0.0.1:1"]}`))
	if _, err := FromEnvironment(); err == nil || !strings.Contains(err.Error(), "grey login") {
		t.Fatal(err)
	}
	expect := func(token string) {
		t.Helper()
		if client, err := FromEnvironment(); err != nil || client.token != token {
			t.Fatalf("the token is not %q: %v", token, err)
		}
	}
	write(".config/grey/of-test.token", "own\n")
	expect("own")
	t.Setenv("GREY_TASK_CONTEXT", write("task", `{"addresses": ["http://127.0.0.1:2"], "ca": null, "token": "task"}`))
	expect("task")
	t.Setenv("GREY_TOKEN", "explicit")
	expect("explicit")
}
