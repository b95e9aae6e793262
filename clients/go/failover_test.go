package grey

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

// pausing is a server with TLS that answers with its name. A request for the task `slow` takes several probes, and a
// request for the task `hang` stops all answers and handshakes of a server that can hang.
func pausing(t *testing.T, name string, canHang bool) *httptest.Server {
	t.Helper()
	var hangs atomic.Bool
	resume := make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		switch {
		case request.URL.Path == "/v1/tasks/slow":
			time.Sleep(3 * testProbeInterval)
		case canHang:
			hangs.Store(true)
			<-resume
		}
		fmt.Fprintf(writer, `{"id": %q}`, name)
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if hangs.Load() {
			<-resume
		}
		return nil, nil
	}}
	server.StartTLS()
	t.Cleanup(server.Close)
	t.Cleanup(func() { close(resume) })
	return server
}

const testProbeInterval = time.Second

func TestClientLeavesAServerThatHangsAndWaitsForASlowOne(t *testing.T) {
	first, second := pausing(t, "first", true), pausing(t, "second", false)
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: first.Certificate().Raw})
	client := connect(t, Options{Address: first.URL + "," + second.URL, RootCertificates: root})
	client.watchdog.interval = testProbeInterval
	for _, step := range []struct{ task, server string }{{"slow", "first"}, {"hang", "second"}} {
		status, err := client.Task(within(t), step.task)
		if err != nil || status.ID != step.server {
			t.Fatalf("%s: %+v %v", step.task, status, err)
		}
	}
}
