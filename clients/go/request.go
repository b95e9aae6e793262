package grey

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode"
)

// maxResponseBytes limits JSON documents. The largest are pages of 1,000 tasks and proofs.
const maxResponseBytes = 256 << 20

// brokenError means that a connection broke before the end of a response. The request may have had an effect.
type brokenError struct {
	address string
	err     error
}

func (e *brokenError) Error() string {
	return fmt.Sprintf("grey: the connection to %s broke: %v", e.address, e.err)
}

func (e *brokenError) Unwrap() error { return e.err }

// request is one that can be sent several times.
type request struct {
	method string
	path   string
	query  url.Values
	header http.Header
	// body returns the content from its beginning; nil means none.
	body func() (io.Reader, error)
	// sizeBytes is the length of the body.
	sizeBytes int64
}

func get(path string, query url.Values) request {
	return request{method: http.MethodGet, path: path, query: query}
}

func post(path string, query url.Values, document any) (request, error) {
	sent := request{method: http.MethodPost, path: path, query: query, header: http.Header{}}
	if document == nil {
		return sent, nil
	}
	encoded, err := json.Marshal(document)
	if err != nil {
		return request{}, fmt.Errorf("grey: the request cannot be encoded: %w", err)
	}
	sent.header.Set("Content-Type", "application/json")
	sent.body = func() (io.Reader, error) { return bytes.NewReader(encoded), nil }
	sent.sizeBytes = int64(len(encoded))
	return sent, nil
}

// withKey adds an idempotency key. Without one, each submission gets a random key, so that its retries are safe.
func (r request) withKey(key string) (request, error) {
	if key == "" {
		var random [16]byte
		if _, err := rand.Read(random[:]); err != nil {
			return r, fmt.Errorf("grey: no random idempotency key: %w", err)
		}
		key = hex.EncodeToString(random[:])
	}
	if strings.ContainsFunc(key, unicode.IsControl) {
		return r, fmt.Errorf("grey: the idempotency key %q has a control character; use visible characters only", key)
	}
	r.header.Set("Idempotency-Key", key)
	return r, nil
}

// call sends a request until it has a response or a final error, and decodes the response into result.
func (c *Client) call(ctx context.Context, sent request, result any) error {
	attempts := c.retries.begin()
	// uncertain is the error of the last attempt that may have had an effect.
	var uncertain error
	for {
		err := c.callOnce(ctx, sent, result)
		if err == nil {
			c.retries.succeeded()
			return nil
		}
		if sent.method != http.MethodGet && mayHaveHadEffect(err) {
			uncertain = err
		}
		if err := attempts.wait(ctx, err, c.inTouch.Load() || uncertain != nil); err != nil {
			var unreachable *UnreachableError
			if uncertain != nil && errors.As(err, &unreachable) {
				return uncertain
			}
			return err
		}
	}
}

// mayHaveHadEffect tells whether a server may have applied the request of a failed attempt.
func mayHaveHadEffect(err error) bool {
	var refusal *Refusal
	if errors.As(err, &refusal) {
		isOfProxy := refusal.Code == "" && refusal.Status >= http.StatusInternalServerError
		return isOfProxy || refusal.Code == CodeOutcomeUnknown
	}
	var broken *brokenError
	return errors.As(err, &broken)
}

func (c *Client) callOnce(ctx context.Context, sent request, result any) error {
	ctx, cancel := untilSilence(ctx, sent.sizeBytes)
	defer cancel()
	response, from, err := c.open(ctx, sent)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes+1))
	if err != nil {
		return c.broken(ctx, from, err)
	}
	if len(body) > maxResponseBytes {
		return fmt.Errorf("grey: the response of %s has more than %d bytes", from, maxResponseBytes)
	}
	if document, isRaw := result.(*[]byte); isRaw {
		*document = body
		return nil
	}
	if err := json.Unmarshal(body, result); err != nil {
		return fmt.Errorf("grey: the response of %s cannot be read: %w", from, err)
	}
	return nil
}

// minBytesPerSecond is the slowest link for which a request has time to send its body.
const minBytesPerSecond = 1 << 10

// untilSilence ends an attempt whose answer is overdue. That time counts from the end of the request's body.
func untilSilence(ctx context.Context, sizeBytes int64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	sending := time.Duration(sizeBytes/minBytesPerSecond) * time.Second
	timer := time.AfterFunc(sending+answerTimeout, func() { cancel(errNoAnswer) })
	// The socket's buffer can still have a part of the body.
	wrote := func(httptrace.WroteRequestInfo) { timer.Reset(min(sending, answerTimeout) + answerTimeout) }
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteRequest: wrote}), func() {
		timer.Stop()
		cancel(nil)
	}
}

var errNoAnswer = errors.New("it did not answer in time")

// broken returns the context's error if that is the reason why a connection ended.
func (c *Client) broken(ctx context.Context, from address, err error) error {
	if ctx.Err() != nil {
		if cause := context.Cause(ctx); cause != errNoAnswer {
			return fmt.Errorf("grey: %w", cause)
		}
		err = errNoAnswer
	}
	return &brokenError{address: from.String(), err: err}
}

// open sends a request once and returns the response with an unread body. If a server cannot be reached, it tries the
// others.
func (c *Client) open(ctx context.Context, sent request) (*http.Response, address, error) {
	first := int(c.current.Load())
	var unreachable error
	// net/http repeats a request whose reused connection broke, and returns only the error of its second dial.
	var wasSent atomic.Bool
	if sent.method != http.MethodGet {
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { wasSent.Store(true) }})
	}
	for offset := range c.addresses {
		number := (first + offset) % len(c.addresses)
		to := c.addresses[number]
		response, err := c.send(ctx, number, sent)
		// After a failure the next attempt goes to another server.
		c.current.Store(int64((number + 1) % len(c.addresses)))
		if err == nil {
			c.inTouch.Store(true)
			if response.StatusCode < http.StatusInternalServerError {
				c.current.Store(int64(number))
			}
			if response.StatusCode >= 200 && response.StatusCode < 300 {
				return response, to, nil
			}
			defer response.Body.Close()
			return nil, to, refusalOf(response, to)
		}
		if errors.As(err, new(x509.HostnameError)) {
			return nil, to, fmt.Errorf("grey: %s has a certificate for other names: %w; use one of them, or restart "+
				"every server with this host in --certificate-name (GREY_CERTIFICATE_NAMES)", to, err)
		}
		if isDistrusted(err) {
			return nil, to, fmt.Errorf("grey: %s does not have a certificate of this cluster: %w; compare GREY_CA with "+
				"ca.pem of a server, or with the root of the operator's own certificate", to, err)
		}
		var dialing *net.OpError
		if !errors.As(err, &dialing) || dialing.Op != "dial" || wasSent.Load() || ctx.Err() != nil {
			return nil, to, c.broken(ctx, to, err)
		}
		unreachable = err
	}
	names := make([]string, len(c.addresses))
	for number, each := range c.addresses {
		names[number] = each.String()
	}
	return nil, address{}, &UnreachableError{Addresses: strings.Join(names, ", "), Err: unreachable}
}

// isDistrusted tells whether a TLS handshake failed for a reason that a retry does not change.
func isDistrusted(err error) bool {
	var certificate *tls.CertificateVerificationError
	var record tls.RecordHeaderError
	return errors.As(err, &certificate) || errors.As(err, &record) || errors.Is(err, http.ErrSchemeMismatch)
}

func (c *Client) send(ctx context.Context, number int, sent request) (*http.Response, error) {
	var body io.Reader
	if sent.body != nil {
		var err error
		if body, err = sent.body(); err != nil {
			return nil, err
		}
	}
	target := c.addresses[number].base + sent.path
	if len(sent.query) > 0 {
		target += "?" + sent.query.Encode()
	}
	built, err := http.NewRequestWithContext(ctx, sent.method, target, body)
	if err != nil {
		return nil, err
	}
	if body != nil {
		built.ContentLength = sent.sizeBytes
	}
	for name, values := range sent.header {
		built.Header[name] = values
	}
	built.Header.Set("User-Agent", "grey-go")
	if c.token != "" {
		built.Header.Set("Authorization", "Bearer "+c.token)
	}
	if c.tenant != "" {
		built.Header.Set("Grey-Tenant", url.PathEscape(c.tenant))
	}
	response, err := c.http[number].Do(built)
	var wrapped *url.Error
	if errors.As(err, &wrapped) {
		// The wrapper repeats the URL.
		return nil, wrapped.Err
	}
	return response, err
}

// refusalOf reads the problem document of a response.
func refusalOf(response *http.Response, from address) error {
	const maxProblemBytes = 1 << 20
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxProblemBytes))
	refusal := &Refusal{}
	if err := json.Unmarshal(body, refusal); err != nil || refusal.Code == "" {
		detail := fmt.Sprintf("%s responds with status %d and no problem document, so it may not be Grey",
			from, response.StatusCode)
		refusal = &Refusal{Detail: detail}
	}
	refusal.Status = response.StatusCode
	if refusal.RetryAfterMS == 0 {
		if seconds, err := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 32); err == nil {
			refusal.RetryAfterMS = seconds * 1_000
		}
	}
	return refusal
}
