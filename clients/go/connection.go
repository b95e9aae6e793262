package grey

import (
	"context"
	"net"
	"sync"
	"time"
)

// responseGrace is the longest time for which a failed write waits for the response.
const responseGrace = time.Second

// drainingConn reports a failed write only after the reader has finished. A server that refuses an upload closes the
// connection before the end of the body, and net/http drops the refusal if it sees the failed write first.
type drainingConn struct {
	net.Conn
	once sync.Once
	// drained is closed when no further response can arrive.
	drained chan struct{}
}

func draining(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &drainingConn{Conn: conn, drained: make(chan struct{})}, nil
	}
}

func (c *drainingConn) Read(buffer []byte) (int, error) {
	count, err := c.Conn.Read(buffer)
	if err != nil {
		c.finish()
	}
	return count, err
}

func (c *drainingConn) Write(content []byte) (int, error) {
	count, err := c.Conn.Write(content)
	if err != nil {
		timer := time.NewTimer(responseGrace)
		defer timer.Stop()
		select {
		case <-c.drained:
		case <-timer.C:
		}
	}
	return count, err
}

func (c *drainingConn) Close() error {
	c.finish()
	return c.Conn.Close()
}

func (c *drainingConn) finish() { c.once.Do(func() { close(c.drained) }) }
