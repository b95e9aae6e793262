package grey

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"grey/proof"
)

// node is a process of the binary that GREY_BIN names.
type node struct {
	*exec.Cmd
	logFile string
}

// log is what the node has written so far.
func (n *node) log() string {
	text, _ := os.ReadFile(n.logFile)
	return string(text)
}

func binary(t *testing.T) string {
	t.Helper()
	path := os.Getenv("GREY_BIN")
	if path == "" {
		t.Skip("GREY_BIN does not name the binary of a cluster")
	}
	return path
}

func start(t *testing.T, arguments ...string) *node {
	t.Helper()
	started := &node{Cmd: exec.Command(binary(t), arguments...), logFile: filepath.Join(t.TempDir(), "log")}
	started.Env = environment()
	file, err := os.Create(started.logFile)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	started.Stdout, started.Stderr = file, file
	if err := started.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = started.Process.Signal(os.Interrupt)
		timer := time.AfterFunc(20*time.Second, func() { _ = started.Process.Kill() })
		_ = started.Wait()
		timer.Stop()
		if t.Failed() {
			t.Logf("%s:\n%s", arguments, started.log())
		}
	})
	return started
}

// environment is that of the test without the settings of a cluster.
func environment() []string {
	return slices.DeleteFunc(os.Environ(), func(each string) bool { return strings.HasPrefix(each, "GREY_") })
}

func run(t *testing.T, arguments ...string) []byte {
	t.Helper()
	command := exec.Command(binary(t), arguments...)
	command.Env = environment()
	output, err := command.Output()
	if err != nil {
		t.Fatalf("%s: %v", arguments, err)
	}
	return output
}

// directory is short enough for the path of a socket.
func directory(t *testing.T) string {
	t.Helper()
	path, err := os.MkdirTemp("", "grey")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(path) })
	return path
}

// chosenPorts counts the ports that freeAddress has tried.
var chosenPorts atomic.Int32

// freeAddress returns an address without a listener. Its port is below those that the system chooses, so no other
// process gets it by chance before the node listens.
func freeAddress(t *testing.T) string {
	t.Helper()
	for {
		address := "127.0.0.1:" + strconv.Itoa(10000+(os.Getpid()*97+int(chosenPorts.Add(1)))%20000)
		connection, err := net.Dial("tcp", address)
		if err != nil {
			return address
		}
		connection.Close()
	}
}

// until waits for a condition of a cluster that starts.
func until(ctx context.Context, t *testing.T, isTrue func() bool) {
	t.Helper()
	for !isTrue() {
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
}

func patiently(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func hasWorker(ctx context.Context, client *Client) func() bool {
	return func() bool {
		status, err := client.Cluster(ctx)
		return err == nil && len(status.Workers) > 0
	}
}

func TestLiveLocalClusterOverSocketAndLoopback(t *testing.T) {
	data, listen := directory(t), freeAddress(t)
	local := start(t, "--data-dir", data, "dev", "--listen", listen)
	ctx := patiently(t)
	socket := connect(t, Options{Address: "unix:" + filepath.Join(data, "grey.sock")})
	until(ctx, t, hasWorker(ctx, socket))
	exercise(ctx, t, socket)
	exerciseData(ctx, t, socket)

	_, token, _ := strings.Cut(local.log(), "GREY_TOKEN=")
	token, _, _ = strings.Cut(token, "\n")
	loopback := connect(t, Options{Address: "http://" + listen, Token: token})
	page, err := loopback.Jobs(ctx, JobFilter{Name: "go", Labels: []string{"lane=live"}})
	if err != nil || len(page.Jobs) != 1 {
		t.Error(page, err)
	}
	wrong := connect(t, Options{Address: "http://" + listen, Token: "wrong"})
	if _, err := wrong.Jobs(ctx, JobFilter{}); !IsRefused(err, CodeUnauthorized) {
		t.Error(err)
	}
}

func TestLiveFoundedClusterOverHTTPS(t *testing.T) {
	data, listen := directory(t), freeAddress(t)
	founding := []string{"--data-dir", data, "--name", "s1", "--listen", listen, "--advertise", listen}
	run(t, append([]string{"cluster", "init"}, founding...)...)
	start(t, append([]string{"server"}, founding...)...)
	read := func(name string) []byte {
		content, err := os.ReadFile(filepath.Join(data, name))
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	options := Options{
		Address: "https://" + listen, Token: string(read("operator.token")), RootCertificates: read("ca.pem"),
	}
	client, ctx := connect(t, options), patiently(t)
	until(ctx, t, func() bool {
		_, err := client.Cluster(ctx)
		return err == nil
	})
	sent, err := post("/v1/join-tokens", nil, map[string]any{"role": "worker", "valid_ms": 600_000})
	if err != nil {
		t.Fatal(err)
	}
	var joining struct {
		Token string `json:"token"`
	}
	if err := client.call(ctx, sent, &joining); err != nil {
		t.Fatal(err)
	}
	token := filepath.Join(data, "join.token")
	if err := os.WriteFile(token, []byte(joining.Token), 0o600); err != nil {
		t.Fatal(err)
	}
	start(t, "worker", "--data-dir", directory(t), "--name", "w1", "--join", listen, "--join-token-file", token)
	until(ctx, t, hasWorker(ctx, client))
	exercise(ctx, t, client)
}

// exercise uses every part of the client.
func exercise(ctx context.Context, t *testing.T, client *Client) {
	t.Helper()
	all, err := client.Events(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer all.Close()
	input, err := client.Upload(ctx, strings.NewReader("input\n"))
	if err != nil {
		t.Fatal(err)
	}
	const script = `cat in; sleep 0.3; echo problem >&2; printf "%s" "$WORD" >"$GREY_OUT/word"; exit 3`
	request := JobRequest{
		Name: "go", Labels: map[string]string{"lane": "live"}, IdempotencyKey: "go-live",
		Tasks: []TaskRequest{{
			Command: []string{"sh", "-c", script}, Env: map[string]string{"WORD": "grey"}, Outputs: []string{"*"},
			Inputs: []Input{{Path: "in", Content: *input}}, CPUMillicores: Value(uint64(100)),
		}},
	}
	job, err := client.SubmitJob(ctx, request)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := client.SubmitJob(ctx, request); err != nil || !again.Duplicate || again.Job != job.Job {
		t.Error(again, err)
	}
	if text, err := io.ReadAll(client.FollowLogs(ctx, job.FirstTask, Stdout)); err != nil || string(text) != "input\n" {
		t.Errorf("followed log %q %v", text, err)
	}
	status, err := client.WaitJob(ctx, job.Job)
	if err != nil || status.State != StateFailed || status.Counts.Failed != 1 {
		t.Fatal(status, err)
	}
	task, err := client.WaitTask(ctx, job.FirstTask)
	if err != nil || task.Result == nil || task.Result.ExitCode != 3 || len(task.Result.Files) != 1 {
		t.Fatal(task, err)
	}
	whole := func(reader io.ReadCloser, err error) string {
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		text, err := io.ReadAll(reader)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	if text := whole(client.Logs(ctx, job.FirstTask, Stderr, 0)); text != "problem\n" {
		t.Errorf("stderr %q", text)
	}
	if text := whole(client.Output(ctx, job.FirstTask, task.Result.Files[0].Number, 1)); text != "grey" {
		t.Errorf("output %q", text)
	}
	var kinds []EventKind
	for len(kinds) == 0 || kinds[len(kinds)-1] != EventJobEnded {
		if !all.Next() {
			t.Fatal(all.Err())
		}
		kinds = append(kinds, all.Event().Kind)
	}
	if !slices.Equal(kinds, []EventKind{EventSubmitted, EventAttemptStarted, EventAttemptEnded, EventJobEnded}) {
		t.Error(kinds)
	}
	verify(ctx, t, client, job.FirstTask)
	cancel(ctx, t, client)
}

func verify(ctx context.Context, t *testing.T, client *Client, task string) {
	t.Helper()
	file, err := client.Root(ctx)
	if err != nil {
		t.Fatal(err)
	}
	root, err := proof.ParseRoot(file)
	if err != nil {
		t.Fatal(err)
	}
	document, err := client.Proof(ctx, task, 0)
	if err != nil {
		t.Fatal(err)
	}
	execution, err := proof.Verify(document, root, 1)
	if err != nil {
		t.Fatal(err)
	}
	if *execution.ExitCode != 3 || execution.VerifyStdout(strings.NewReader("input\n")) != nil ||
		execution.VerifyFile("word", strings.NewReader("grey")) != nil {
		t.Errorf("%+v", execution)
	}
	if !json.Valid(document) {
		t.Error("the proof is not JSON")
	}
}

func cancel(ctx context.Context, t *testing.T, client *Client) {
	t.Helper()
	job, err := client.SubmitJob(ctx, JobRequest{Tasks: []TaskRequest{{Command: []string{"sleep", "600"}}}})
	if err != nil {
		t.Fatal(err)
	}
	events, err := client.JobEvents(ctx, job.Job)
	if err != nil {
		t.Fatal(err)
	}
	defer events.Close()
	if !events.Next() || events.Event().Status.Ended {
		t.Fatal(events.Event(), events.Err())
	}
	if cancelled, err := client.CancelJob(ctx, job.Job); err != nil || cancelled.Cancelled != 1 {
		t.Fatal(cancelled, err)
	}
	last := Event{}
	for events.Next() {
		last = events.Event()
	}
	if events.Err() != nil || last.Kind != EventJobEnded {
		t.Error(last, events.Err())
	}
	if status, err := client.Job(ctx, job.Job); err != nil || status.State != StateCancelled {
		t.Error(status, err)
	}
}
