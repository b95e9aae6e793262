package grey

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
)

// Stream is an output stream of a task.
type Stream string

// The output streams of a task.
const (
	Stdout Stream = "stdout"
	Stderr Stream = "stderr"
)

// Upload stores content for tasks, and returns its digest. It sends nothing if the cluster has the content already.
// The content must not change meanwhile. A new leader does not know a tenant's earlier uploads: if it refuses a
// submission with [ReasonBlobNotSent], upload the content and submit again.
func (c *Client) Upload(ctx context.Context, content io.ReadSeeker) (*Content, error) {
	begin, err := content.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, fmt.Errorf("grey: the data cannot be read: %w", err)
	}
	hash := sha256.New()
	size, err := io.Copy(hash, content)
	if err != nil {
		return nil, fmt.Errorf("grey: the data cannot be read: %w", err)
	}
	stored := &Content{Digest: hex.EncodeToString(hash.Sum(nil)), SizeBytes: uint64(size)}
	sent, err := post("/v1/blobs/missing", nil, map[string][]string{"digests": {stored.Digest}})
	if err != nil {
		return nil, err
	}
	query, err := result[struct {
		Missing []string `json:"missing"`
	}](ctx, c, sent)
	if err != nil || len(query.Missing) == 0 {
		return stored, err
	}
	upload := request{
		method:    http.MethodPost,
		path:      "/v1/blobs",
		header:    http.Header{"Content-Type": {"application/octet-stream"}},
		sizeBytes: size,
		body: func() (io.Reader, error) {
			_, err := content.Seek(begin, io.SeekStart)
			// The HTTP client closes bodies that it can close, and a retry reads the content again.
			return io.LimitReader(content, size), err
		},
	}
	created, err := result[Content](ctx, c, upload)
	if err != nil {
		return nil, err
	}
	if *created != *stored {
		return nil, errors.New("grey: the data changed during its upload")
	}
	return stored, nil
}

// Output opens an output file by its number in the result. attempt counts from 1; 0 means the latest one.
func (c *Client) Output(ctx context.Context, task string, number, attempt uint32) (io.ReadCloser, error) {
	path := taskPath(task, "/outputs/"+strconv.FormatUint(uint64(number), 10))
	expected := func() (string, error) {
		result, err := c.Result(ctx, task, attempt)
		if err != nil {
			return "", err
		}
		for _, file := range result.Files {
			if file.Number == number {
				return file.Digest, nil
			}
		}
		return "", errChanged
	}
	return c.content(ctx, path, attemptQuery(attempt), expected)
}

// Logs opens the output of an attempt, or of a running attempt what it has written so far. attempt counts from 1; 0
// means the latest one. [Client.FollowLogs] waits for more.
func (c *Client) Logs(ctx context.Context, task string, stream Stream, attempt uint32) (io.ReadCloser, error) {
	query := attemptQuery(attempt)
	query.Set("stream", string(stream))
	return c.content(ctx, taskPath(task, "/logs"), query, nil)
}

func (c *Client) content(
	ctx context.Context, path string, query url.Values, expected func() (string, error),
) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	reader := &contentReader{
		client: c, ctx: ctx, cancel: cancel, path: path, query: query, hash: sha256.New(), expected: expected,
	}
	if err := reader.reopen(); err != nil {
		cancel()
		return nil, err
	}
	return reader, nil
}

// contentReader reads stored content, and continues at the same position after a broken connection.
type contentReader struct {
	client *Client
	// ctx covers all requests of the reader, which outlives the call that created it.
	ctx    context.Context
	cancel context.CancelFunc
	// mutex guards the members below, because Close may run beside Read.
	mutex    sync.Mutex
	path     string
	query    url.Values
	body     io.ReadCloser
	from     address
	offset   uint64
	attempts *attempts
	// ofAttempt is the header that names the attempt of the bytes that were read.
	ofAttempt string
	isResumed bool
	hash      hash.Hash
	// expected returns the digest of the content. It is nil for logs, which the server verifies before it sends them.
	expected func() (string, error)
}

var errChanged = errors.New("grey: the data was damaged or changed while it was read; read it again")

// end returns io.EOF, unless resumed content differs from its digest: a server also ends a response at damaged content.
func (r *contentReader) end() error {
	if !r.isResumed || r.expected == nil {
		return io.EOF
	}
	digest, err := r.expected()
	if err != nil {
		return err
	}
	if digest != hex.EncodeToString(r.hash.Sum(nil)) {
		return errChanged
	}
	r.isResumed = false
	return io.EOF
}

// reopen requests the rest of the content.
func (r *contentReader) reopen() error {
	r.query.Set("offset", strconv.FormatUint(r.offset, 10))
	if r.attempts == nil {
		r.attempts = r.client.retries.begin()
	}
	for {
		response, from, err := r.client.open(r.ctx, get(r.path, r.query))
		if err == nil {
			ofAttempt := response.Header.Get("Grey-Attempt")
			if r.isResumed = r.offset > 0; r.isResumed && ofAttempt != r.ofAttempt {
				response.Body.Close()
				return errChanged
			}
			r.body, r.from, r.ofAttempt = response.Body, from, ofAttempt
			return nil
		}
		if err := r.attempts.wait(r.ctx, err, r.client.inTouch.Load()); err != nil {
			return err
		}
	}
}

func (r *contentReader) Read(buffer []byte) (int, error) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	for {
		if r.body == nil {
			return 0, errClosed
		}
		count, err := r.body.Read(buffer)
		r.offset += uint64(count)
		r.hash.Write(buffer[:count])
		if err == io.EOF {
			return count, r.end()
		}
		if count > 0 {
			// Only retries without new data count for the deadline.
			r.attempts = nil
			return count, nil
		}
		if err == nil {
			return 0, nil
		}
		if r.attempts == nil {
			r.attempts = r.client.retries.begin()
		}
		r.body.Close()
		err = r.client.broken(r.ctx, r.from, err)
		if err := r.attempts.wait(r.ctx, err, true); err != nil {
			return 0, err
		}
		if err := r.reopen(); err != nil {
			return 0, err
		}
	}
}

var errClosed = errors.New("grey: the reader is closed")

func (r *contentReader) Close() error {
	r.cancel()
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.body == nil {
		return nil
	}
	body := r.body
	r.body = nil
	return body.Close()
}
