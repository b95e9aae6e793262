package grey

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"sync"
	"time"
)

// probeInterval is the pause between 2 probes of a server, and the timeout of a probe.
const probeInterval = 4 * time.Second

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// watchdog closes the connections to a server that hangs, if another one answers. The kernel of such a server keeps
// connections open, so only a new TLS handshake shows whether a silent server is alive.
type watchdog struct {
	addresses []address
	trust     *tls.Config
	interval  time.Duration
	// prefer directs further requests to the server at this position.
	prefer func(server int)

	mutex sync.Mutex
	// open has the position of each open connection's server.
	open      map[*watchedConn]int
	isRunning bool
}

type watchedConn struct {
	net.Conn
	watchdog *watchdog
}

func (c *watchedConn) Close() error {
	c.watchdog.mutex.Lock()
	delete(c.watchdog.open, c)
	c.watchdog.mutex.Unlock()
	return c.Conn.Close()
}

// watching returns a dial function whose connections are watched until they are closed.
func (w *watchdog) watching(server int, dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		watched := &watchedConn{Conn: conn, watchdog: w}
		w.mutex.Lock()
		defer w.mutex.Unlock()
		w.open[watched] = server
		if !w.isRunning {
			w.isRunning = true
			go w.run()
		}
		return watched, nil
	}
}

// connections returns the open connections by server. The watchdog must end when there are none.
func (w *watchdog) connections() map[int][]*watchedConn {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	byServer := map[int][]*watchedConn{}
	for conn, server := range w.open {
		byServer[server] = append(byServer[server], conn)
	}
	w.isRunning = len(byServer) > 0
	return byServer
}

func (w *watchdog) run() {
	for {
		time.Sleep(w.interval)
		byServer := w.connections()
		if len(byServer) == 0 {
			return
		}
		for server, conns := range byServer {
			if better, exists := w.replacement(server); exists {
				w.prefer(better)
				for _, conn := range conns {
					conn.Close()
				}
			}
		}
	}
}

// replacement returns a server that answers, if the given one hangs. A server that refuses connections does not hang:
// it may be finishing its requests.
func (w *watchdog) replacement(server int) (int, bool) {
	var failure net.Error
	if !errors.As(w.probe(server), &failure) || !failure.Timeout() {
		return 0, false
	}
	for other := range w.addresses {
		if other != server && w.probe(other) == nil {
			return other, true
		}
	}
	return 0, false
}

func (w *watchdog) probe(server int) error {
	target, err := url.Parse(w.addresses[server].base)
	if err != nil {
		return err
	}
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: w.interval}, "tcp", target.Host, w.trust)
	if err == nil {
		conn.Close()
	}
	return err
}
