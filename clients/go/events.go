package grey

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// silence is the longest time without a byte. The cluster sends a comment every 15 s. Tests shorten it.
var silence = time.Minute

// maxEventBytes limits a line of a stream.
const maxEventBytes = 1 << 20

// EventKind is the kind of an event. Later versions can add others.
type EventKind string

const (
	// EventJob is the first event of a job's stream: Status has the job.
	EventJob            EventKind = "job"
	EventSubmitted      EventKind = "submitted"
	EventAttemptStarted EventKind = "attempt_started"
	EventAttemptEnded   EventKind = "attempt_ended"
	EventCancelled      EventKind = "cancelled"
	EventJobEnded       EventKind = "job_ended"
	EventVerified       EventKind = "verified"
	// EventLagged means that events are missing before the next one. Missed has their number, if it is known. Read the
	// status of the jobs that you follow.
	EventLagged EventKind = "lagged"
)

// Event is something that happened to a job or a task.
type Event struct {
	Kind EventKind `json:"kind"`
	// Index is that of the log entry.
	Index   uint64 `json:"index"`
	Job     string `json:"job"`
	Task    string `json:"task"`
	Attempt uint32 `json:"attempt"`
	Outcome string `json:"outcome"`
	// ExitCode is nil if the worker was lost.
	ExitCode *int `json:"exit_code"`
	// Retry tells whether the task runs again.
	Retry bool `json:"retry"`
	// Tasks and Failed count the tasks of an ended job.
	Tasks   uint64 `json:"tasks"`
	Failed  uint64 `json:"failed"`
	Verdict string `json:"verdict"`
	// Missed is the number of missing events, for EventLagged.
	Missed *uint64 `json:"missed"`
	// Status is for EventJob.
	Status *JobStatus `json:"-"`
}

// EventStream returns events in their order. It continues after its last event when a connection breaks, on any
// server.
type EventStream struct {
	client *Client
	ctx    context.Context
	cancel context.CancelFunc
	path   string
	// mutex guards the members below, because Close may run beside Next.
	mutex sync.Mutex
	// lastID is the id of the last event.
	lastID string
	// isLost is set when a stream broke before its first event, so that nobody knows where it stopped.
	isLost  bool
	idle    int
	opened  time.Time
	body    io.Closer
	lines   *bufio.Scanner
	watch   *time.Timer
	current Event
	err     error
}

// Events follows the events of all jobs that the token may see, from now on. It returns once the stream is open.
func (c *Client) Events(ctx context.Context) (*EventStream, error) {
	return c.follow(ctx, "/v1/events")
}

// JobEvents follows a job until its end. The first event has the job's status.
func (c *Client) JobEvents(ctx context.Context, id string) (*EventStream, error) {
	return c.follow(ctx, "/v1/jobs/"+url.PathEscape(id)+"/events")
}

func (c *Client) follow(ctx context.Context, path string) (*EventStream, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream := &EventStream{client: c, ctx: ctx, cancel: cancel, path: path}
	for stream.lines == nil {
		if err := stream.open(); err != nil {
			cancel()
			return nil, err
		}
	}
	return stream, nil
}

// Next waits for the next event. It returns false at the end of the job, or after an error, which Err returns.
func (s *EventStream) Next() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for s.err == nil {
		if s.lines == nil {
			s.err = s.open()
			if s.err == nil && s.lines != nil && s.isLost {
				s.isLost = false
				s.current = Event{Kind: EventLagged}
				return true
			}
			continue
		}
		event, err := s.read()
		if event != nil {
			s.current, s.idle = *event, 0
			return true
		}
		s.body.Close()
		s.watch.Stop()
		s.lines = nil
		s.isLost = s.lastID == ""
		if time.Since(s.opened) > heldAfter {
			s.idle = 0
		}
		var syntax *json.SyntaxError
		var wrongType *json.UnmarshalTypeError
		if errors.As(err, &syntax) || errors.As(err, &wrongType) {
			s.err = fmt.Errorf("grey: an event cannot be read: %w", err)
		}
	}
	return false
}

// Event is the event that the last call of Next found.
func (s *EventStream) Event() Event { return s.current }

// Err is the error that ended the stream, nil after the end of a job.
func (s *EventStream) Err() error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.err == io.EOF {
		return nil
	}
	return s.err
}

// Close ends the stream, and a Next that waits in another goroutine.
func (s *EventStream) Close() error {
	s.cancel()
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.lines != nil {
		s.body.Close()
		s.watch.Stop()
		s.lines = nil
	}
	if s.err == nil {
		s.err = errClosed
	}
	return nil
}

// open connects, after the last event if there is one. It returns nil without a stream if a retry may succeed.
func (s *EventStream) open() error {
	sent := get(s.path, nil)
	sent.header = http.Header{"Accept": {"text/event-stream"}}
	if s.lastID != "" {
		sent.header.Set("Last-Event-ID", s.lastID)
	}
	if s.idle > 0 {
		if err := sleep(s.ctx, streamPause); err != nil {
			return err
		}
	}
	s.idle++
	ctx, cancelWith := context.WithCancelCause(s.ctx)
	// With this cause, silence counts as a broken connection.
	cancel := func() { cancelWith(errNoAnswer) }
	watch := time.AfterFunc(silence, cancel)
	response, _, err := s.client.open(ctx, sent)
	if err != nil {
		watch.Stop()
		cancel()
		if s.ctx.Err() != nil {
			return s.ctx.Err()
		}
		asked, isWorth := worthRetry(err, s.client.inTouch.Load())
		if s.client.isOutage(err) {
			s.idle = 1
		}
		if !isWorth || s.idle > maxIdleRetries {
			return err
		}
		return sleep(s.ctx, asked)
	}
	if response.StatusCode == http.StatusNoContent {
		watch.Stop()
		cancel()
		response.Body.Close()
		return io.EOF
	}
	s.body = closer(func() error {
		cancel()
		return response.Body.Close()
	})
	s.watch, s.opened = watch, time.Now()
	s.lines = bufio.NewScanner(watched{response.Body, watch})
	s.lines.Buffer(nil, maxEventBytes)
	return nil
}

// read returns the next event of a connection, or nil at its end.
func (s *EventStream) read() (*Event, error) {
	var id, kind string
	var data []byte
	for s.lines.Scan() {
		line := s.lines.Bytes()
		if len(line) > 0 {
			name, value, _ := bytes.Cut(line, []byte(":"))
			value = bytes.TrimPrefix(value, []byte(" "))
			switch string(name) {
			case "id":
				id = string(value)
			case "event":
				kind = string(value)
			case "data":
				data = append(data, value...)
			}
			continue
		}
		if data == nil {
			continue
		}
		event := &Event{}
		var err error
		if EventKind(kind) == EventJob {
			event.Status = &JobStatus{}
			err = json.Unmarshal(data, event.Status)
			event.Job = event.Status.ID
		} else {
			err = json.Unmarshal(data, event)
		}
		if err != nil {
			return nil, err
		}
		event.Kind = EventKind(kind)
		if id != "" {
			s.lastID = id
		}
		return event, nil
	}
	return nil, s.lines.Err()
}

type closer func() error

func (c closer) Close() error { return c() }

// watched ends a connection that is silent for too long.
type watched struct {
	io.Reader
	watch *time.Timer
}

func (w watched) Read(buffer []byte) (int, error) {
	count, err := w.Reader.Read(buffer)
	if count > 0 {
		w.watch.Reset(silence)
	}
	return count, err
}
