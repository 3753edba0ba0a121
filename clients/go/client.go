// Package quorate is the Go client of Quorate. docs/applications/go.md shows how to use it.
package quorate

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Config has the settings of a [Client]. Only Endpoints is required.
type Config struct {
	// Endpoints are the base URLs of one or more nodes.
	Endpoints []string
	// Token is the access token for a secure cluster.
	Token string
	// TokenFunc replaces Token. It is called by New, and again whenever a node rejects the token.
	TokenFunc func() (string, error)
	// CAFile is a PEM file of the CAs to trust instead of the system's. It is read for each new connection.
	CAFile string
	// TLS has any further settings for connections.
	TLS *tls.Config
	// Timeout limits a call, including its retries, if its context has no deadline. The default is 10 s.
	Timeout time.Duration
	// ClusterID is the only cluster to use. The default is the one that most endpoints belong to at the first call.
	ClusterID string
}

// A Client retries a call on other nodes until its deadline, and never applies a write twice.
// It is safe for concurrent use.
type Client struct {
	View
	endpoints    *endpoints
	tokens       *tokens
	transport    *http.Transport
	timeout      time.Duration
	hasConnected atomic.Bool
	// Ends when the client is closed.
	life  context.Context
	close context.CancelCauseFunc
}

// New returns a client. It does not connect yet.
func New(config Config) (*Client, error) {
	var bases []string
	for _, endpoint := range config.Endpoints {
		u, err := url.Parse(strings.TrimSpace(endpoint))
		if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
			return nil, fmt.Errorf("quorate: endpoint %q is not a URL such as http://127.0.0.1:7001", endpoint)
		}
		if u.Scheme == "http" && (config.CAFile != "" || config.TLS != nil) {
			return nil, fmt.Errorf("quorate: endpoint %q must begin with https:// if CAFile or TLS is set", endpoint)
		}
		if base := strings.TrimRight(u.String(), "/"); !slices.Contains(bases, base) {
			bases = append(bases, base)
		}
	}
	if len(bases) == 0 || config.Timeout < 0 {
		return nil, errors.New("quorate: Endpoints must not be empty, and Timeout must not be negative")
	}
	tokens, err := newTokens(config)
	if err != nil {
		return nil, err
	}
	transport, err := newTransport(config)
	if err != nil {
		return nil, err
	}
	c := &Client{tokens: tokens, transport: transport, timeout: cmp.Or(config.Timeout, 10*time.Second)}
	c.life, c.close = context.WithCancelCause(context.Background())
	c.endpoints = newEndpoints(c.life, transport, bases, config.ClusterID)
	c.View = View{client: c}
	return c, nil
}

// ClusterID returns the id of the client's cluster, which is empty until a node has responded.
func (c *Client) ClusterID() string { return c.endpoints.clusterID() }

// Close ends all streams, and closes the idle connections. Leases and locks that are still held count as lost.
func (c *Client) Close() error {
	c.close(ErrClosed)
	c.transport.CloseIdleConnections()
	return nil
}

func newTransport(config Config) (*http.Transport, error) {
	dialer := &net.Dialer{Timeout: maxAttempt}
	transport := &http.Transport{
		DialContext:         dialer.DialContext,
		TLSClientConfig:     config.TLS,
		TLSHandshakeTimeout: maxAttempt,
		DisableCompression:  true,
		MaxIdleConnsPerHost: 256,
		// A NAT may forget a connection that is idle for longer.
		IdleConnTimeout: 10 * time.Second,
	}
	if config.CAFile == "" {
		return transport, nil
	}
	var trusting atomic.Pointer[tls.Config]
	load := func() error {
		pem, err := os.ReadFile(config.CAFile)
		settings := cmp.Or(config.TLS, &tls.Config{}).Clone()
		if settings.RootCAs = x509.NewCertPool(); !settings.RootCAs.AppendCertsFromPEM(pem) {
			return fmt.Errorf("quorate: CAFile %s: %w", config.CAFile, cmp.Or(err, errors.New("no PEM certificate")))
		}
		trusting.Store(settings)
		return nil
	}
	transport.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		// While the file is being replaced, the previous CAs stay in use.
		_ = load()
		return (&tls.Dialer{NetDialer: dialer, Config: trusting.Load()}).DialContext(ctx, network, address)
	}
	return transport, load()
}
