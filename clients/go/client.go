package grey

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
)

const (
	dialTimeout = 10 * time.Second
	// The cluster responds within 60 s, also to long polls.
	answerTimeout = 90 * time.Second
)

// Options select and authenticate a cluster.
type Options struct {
	// Address has one or more servers, separated by commas: https://grey.example.com:7654, http://127.0.0.1:7654 or
	// unix:PATH.
	Address string
	// Token authorizes requests. The Unix socket of a local cluster needs none.
	Token string
	// RootCertificates are the cluster's ca.pem. Addresses with https need them: the machine's certificate store does
	// not count. If the servers show a certificate of their operator's, use the root of that one.
	RootCertificates []byte
	// Tenant is the tenant of jobs that name none. A member of several tenants also uploads its files for this one.
	Tenant string
	// Retries is the retry policy; nil means [DefaultRetries].
	Retries *RetryPolicy
}

// Client sends requests to one cluster.
type Client struct {
	addresses []address
	// current is the position of the server that responded last.
	current atomic.Int64
	// inTouch is set once a server has responded. Only then is an unreachable cluster worth a retry.
	inTouch  atomic.Bool
	token    string
	tenant   string
	http     []*http.Client
	retries  *retries
	watchdog *watchdog
}

// New creates a client. It opens no connection.
func New(options Options) (*Client, error) {
	addresses, err := parseAddresses(options.Address)
	if err != nil {
		return nil, err
	}
	token := strings.TrimSpace(options.Token)
	if strings.ContainsFunc(token, func(letter rune) bool { return letter <= ' ' || letter > '~' }) {
		return nil, errors.New("grey: the token is invalid; a token has only visible ASCII characters")
	}
	var trust *tls.Config
	for _, each := range addresses {
		if !each.isHTTPS() {
			continue
		}
		if len(options.RootCertificates) == 0 {
			return nil, fmt.Errorf("grey: %s needs the cluster's root certificate; set GREY_CA to the file ca.pem, "+
				"or set Options.RootCertificates", each)
		}
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(options.RootCertificates) {
			return nil, errors.New("grey: the root certificates have no certificate in PEM, which begins with " +
				"-----BEGIN CERTIFICATE-----")
		}
		trust = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"}}
		break
	}
	policy := DefaultRetries()
	if options.Retries != nil {
		policy = *options.Retries
	}
	client := &Client{addresses: addresses, token: token, tenant: options.Tenant, retries: newRetries(policy)}
	client.watchdog = &watchdog{
		addresses: addresses,
		trust:     trust,
		interval:  probeInterval,
		prefer:    func(server int) { client.current.Store(int64(server)) },
		open:      map[*watchedConn]int{},
	}
	for number, each := range addresses {
		connections := transport(each, trust)
		if len(addresses) > 1 && each.isHTTPS() {
			connections.DialContext = client.watchdog.watching(number, connections.DialContext)
		}
		client.http = append(client.http, &http.Client{
			Transport: connections,
			// Grey never redirects. A redirect would take the token elsewhere.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		})
	}
	return client, nil
}

func transport(to address, trust *tls.Config) *http.Transport {
	dialer := &net.Dialer{Timeout: dialTimeout}
	dial := dialer.DialContext
	if to.socket != "" {
		dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialSocket(ctx, dialer, to.socket)
		}
	}
	return &http.Transport{
		DialContext:         draining(dial),
		TLSClientConfig:     trust,
		TLSHandshakeTimeout: dialTimeout,
		MaxIdleConnsPerHost: 16,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	}
}

// FromEnvironment creates a client for the cluster that GREY_ADDR, GREY_TOKEN and GREY_CA name. GREY_CA is a file.
// Without GREY_ADDR it is the cluster of the task, if that has api_access; else that of the machine, which
// `grey context add --machine` sets; else the local cluster of [LocalDirectory], which must be running: `grey dev`
// starts it. GREY_DATA selects the local one. GREY_TENANT is the tenant of jobs that name none. Without GREY_ADDR, a
// GREY_CONTEXT other than local or that of the machine is an error.
func FromEnvironment() (*Client, error) {
	addresses, tenant := os.Getenv("GREY_ADDR"), os.Getenv("GREY_TENANT")
	if addresses == "" {
		provided, err := providedOptions()
		if err != nil {
			return nil, err
		}
		if provided != nil {
			return New(*provided)
		}
		if name := os.Getenv("GREY_CONTEXT"); name != "" && name != "local" {
			return nil, errors.New("grey: GREY_CONTEXT is set, but this client reads no contexts; set GREY_ADDR, " +
				"GREY_TOKEN and GREY_CA, or unset it for the local cluster")
		}
		directory, err := LocalDirectory()
		if err != nil {
			return nil, err
		}
		return New(Options{Address: "unix:" + filepath.Join(directory, "grey.sock"), Tenant: tenant})
	}
	options := Options{Address: addresses, Token: os.Getenv("GREY_TOKEN"), Tenant: tenant}
	if file := os.Getenv("GREY_CA"); file != "" {
		roots, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("grey: GREY_CA: %w", err)
		}
		options.RootCertificates = roots
	}
	return New(options)
}

// LocalDirectory is the data directory of this user's local cluster: GREY_DATA, or grey in $XDG_DATA_HOME or
// ~/.local/share.
func LocalDirectory() (string, error) {
	if directory := os.Getenv("GREY_DATA"); directory != "" {
		return filepath.Abs(directory)
	}
	if shared := os.Getenv("XDG_DATA_HOME"); filepath.IsAbs(shared) {
		return filepath.Join(shared, "grey"), nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("grey: the directory of the local cluster is unknown; set GREY_DATA: %w", err)
	}
	return filepath.Join(home, ".local", "share", "grey"), nil
}

// Close closes idle connections.
func (c *Client) Close() {
	for _, each := range c.http {
		each.CloseIdleConnections()
	}
}
