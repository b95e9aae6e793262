package grey

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"
)

// streamPause precedes the continuation of a broken stream.
const streamPause = 500 * time.Millisecond

// maxIdleRetries limits successive retries of a stream that neither has new data nor stays open for heldAfter.
// Retries during an outage do not count.
const maxIdleRetries = 120

// heldAfter is the time after which an open stream counts as working, although it is quiet. Tests shorten it.
var heldAfter = 5 * time.Second

// LogReader reads the output of a task while the task writes it.
type LogReader struct {
	client *Client
	ctx    context.Context
	cancel context.CancelFunc
	task   string
	stream Stream
	// mutex guards the members below, because Close may run beside Read.
	mutex sync.Mutex
	body  io.ReadCloser
	// finished is the last attempt that was read to its end.
	finished uint64
	attempt  uint64
	offset   uint64
	idle     int
	opened   time.Time
	err      error
}

// FollowLogs reads an output stream of a task from the beginning of its latest attempt to the task's end, with the
// attempts that follow. [Client.Logs] reads earlier ones. It waits for the start of the task, and continues at the same
// position after a broken connection.
func (c *Client) FollowLogs(ctx context.Context, task string, stream Stream) *LogReader {
	ctx, cancel := context.WithCancel(ctx)
	return &LogReader{client: c, ctx: ctx, cancel: cancel, task: task, stream: stream}
}

// Attempt is the number of the attempt that wrote the bytes of the last Read, counted from 1. A single Read never
// returns output of 2 attempts.
func (r *LogReader) Attempt() uint32 { return uint32(r.attempt) }

// Read returns [io.EOF] after the end of the task.
func (r *LogReader) Read(buffer []byte) (int, error) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	for r.err == nil {
		if r.body == nil {
			r.err = r.open()
			continue
		}
		count, err := r.body.Read(buffer)
		r.offset += uint64(count)
		if err != nil {
			r.body.Close()
			r.body = nil
			if time.Since(r.opened) > heldAfter {
				r.idle = 0
			}
		}
		if err == io.EOF {
			r.finished, r.offset = r.attempt, 0
		} else if err != nil && r.ctx.Err() != nil {
			r.err = r.ctx.Err()
		}
		if count > 0 {
			r.idle = 0
			return count, nil
		}
	}
	return 0, r.err
}

// open requests the rest of the current attempt, or the next one.
func (r *LogReader) open() error {
	query := url.Values{
		"stream": {string(r.stream)},
		"follow": {"true"},
		"after":  {strconv.FormatUint(r.finished, 10)},
		"offset": {strconv.FormatUint(r.offset, 10)},
	}
	response, _, err := r.client.open(r.ctx, get(taskPath(r.task, "/logs"), query))
	if err != nil {
		return r.pause(err)
	}
	if response.StatusCode == http.StatusNoContent {
		response.Body.Close()
		return io.EOF
	}
	attempt, err := strconv.ParseUint(response.Header.Get("Grey-Attempt"), 10, 32)
	if err != nil {
		response.Body.Close()
		return io.EOF
	}
	if r.finished == 0 && r.attempt > 0 && attempt > r.attempt {
		// Without a finished attempt, the server has chosen the latest one.
		response.Body.Close()
		return r.openRest()
	}
	if attempt != r.attempt {
		r.attempt, r.finished = attempt, attempt-1
		if r.offset > 0 {
			// The offset was for an earlier attempt, which was lost. This one is read from its beginning.
			r.offset = 0
			response.Body.Close()
			return nil
		}
	}
	r.body, r.opened = response.Body, time.Now()
	return nil
}

// openRest requests the stored rest of the current attempt, which has ended. A lost one has none.
func (r *LogReader) openRest() error {
	query := url.Values{
		"stream":  {string(r.stream)},
		"attempt": {strconv.FormatUint(r.attempt, 10)},
		"offset":  {strconv.FormatUint(r.offset, 10)},
	}
	response, _, err := r.client.open(r.ctx, get(taskPath(r.task, "/logs"), query))
	if err == nil {
		r.body, r.opened = response.Body, time.Now()
		return nil
	}
	if IsRefused(err, CodeNotFound) || IsRefused(err, CodeNotRetained) {
		r.finished, r.offset = r.attempt, 0
		return nil
	}
	return r.pause(err)
}

// pause waits before the next request, or returns the error if none is worth it.
func (r *LogReader) pause(err error) error {
	asked, isWorth := worthRetry(err, r.client.inTouch.Load())
	if r.client.isOutage(err) {
		r.idle = 0
	}
	if r.idle++; !isWorth || r.idle > maxIdleRetries {
		return err
	}
	return sleep(r.ctx, max(asked, streamPause))
}

// Close ends the request, and a Read that waits in another goroutine.
func (r *LogReader) Close() error {
	r.cancel()
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.body != nil {
		r.body.Close()
		r.body = nil
	}
	if r.err == nil {
		r.err = errClosed
	}
	return nil
}
