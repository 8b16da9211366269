// Package kvorum has locks, elections, watches and writes on Kvorum's HTTP API. It needs only the
// standard library. Copy this folder into your module. docs/coordinate/python.md shows its use.
package kvorum

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

// Error is a failure that a retry at another node does not fix.
type Error struct{ Code, Detail string }

func (e *Error) Error() string { return e.Code + ": " + e.Detail }

// Code returns the code of an Error, such as "ERR_LOCK_HELD", and "" for any other error.
func Code(err error) string {
	var coded *Error
	if errors.As(err, &coded) {
		return coded.Code
	}
	return ""
}

// Client calls one node until that node fails, and then the next. Goroutines may share it.
type Client struct {
	endpoints []string
	current   atomic.Int32
	http      http.Client
}

// New returns a client for the nodes of KVORUM_ENDPOINTS.
func New() *Client {
	c := &Client{endpoints: strings.Fields(strings.ReplaceAll(os.Getenv("KVORUM_ENDPOINTS"), ",", " "))}
	if len(c.endpoints) == 0 {
		c.endpoints = []string{"http://127.0.0.1:7101"}
	}
	c.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return c
}

// Call calls a route that returns JSON, and decodes the response into result unless that is nil.
// A write takes effect once, however often it is retried. Call fails with ERR_UNAVAILABLE if no
// node has served it for 15 s. A write may then have taken effect.
func (c *Client) Call(ctx context.Context, method, path string, body, result any) error {
	r := request{method: method, path: path, body: body}
	if method != "GET" {
		key := make([]byte, 16)
		if _, err := rand.Read(key); err != nil {
			return err
		}
		r.headers = map[string]string{"Idempotency-Key": hex.EncodeToString(key)}
	}
	return c.send(ctx, r, 5*time.Second, retryLimit, result)
}

// Put stores a text, and returns the revision of the write.
func (c *Client) Put(ctx context.Context, key, value string) (int64, error) {
	var result struct{ Revision int64 }
	put := object{"put": object{"key": key, "value": value}}
	err := c.Call(ctx, "POST", "/v1/txn", object{"then": []object{put}}, &result)
	return result.Revision, err
}

const retryLimit = 15 * time.Second

type object = map[string]any

type request struct {
	method, path string
	body         any
	headers      map[string]string
}

// send tries the nodes in turn, each for timeout.
func (c *Client) send(ctx context.Context, r request, timeout, retryFor time.Duration, result any) error {
	deadline := time.Now().Add(retryFor)
	for {
		node := c.current.Load()
		text, err := c.fetch(ctx, node, r, timeout)
		switch {
		case err == nil && result == nil:
			return nil
		case err == nil:
			return json.Unmarshal(text, result)
		case Code(err) != "":
			return err
		case !c.moveOn(ctx, node):
			return ctx.Err()
		case time.Now().After(deadline):
			return &Error{"ERR_UNAVAILABLE", err.Error()}
		}
	}
}

func (c *Client) fetch(ctx context.Context, node int32, r request, timeout time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := c.open(ctx, node, r)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(body)
}

// open returns the body of a successful response. After an error without a code, another node may
// do better.
func (c *Client) open(ctx context.Context, node int32, r request) (io.ReadCloser, error) {
	outgoing, err := r.build(ctx, c.endpoints[node])
	if err != nil {
		return nil, &Error{"ERR_CONFIG", err.Error()}
	}
	response, err := c.http.Do(outgoing)
	if err != nil {
		return nil, err
	}
	status, isNode := response.StatusCode, response.Header.Get("X-Raft-Term") != ""
	if isNode && status < 300 {
		return response.Body, nil
	}
	defer response.Body.Close()
	problem := &Error{}
	if !isNode || json.NewDecoder(response.Body).Decode(problem) != nil {
		return nil, fmt.Errorf("%s: status %d without an error of a node", outgoing.URL, status)
	}
	if status >= 500 || status == 408 || status == 429 {
		return nil, fmt.Errorf("%s: %v", outgoing.URL, problem)
	}
	return nil, problem
}

func (r request) build(ctx context.Context, endpoint string) (*http.Request, error) {
	var body bytes.Buffer
	if r.body != nil {
		if err := json.NewEncoder(&body).Encode(r.body); err != nil {
			return nil, err
		}
	}
	outgoing, err := http.NewRequestWithContext(ctx, r.method, strings.TrimRight(endpoint, "/")+r.path, &body)
	if err != nil {
		return nil, err
	}
	outgoing.Header.Set("Content-Type", "application/json")
	for name, value := range r.headers {
		outgoing.Header.Set(name, value)
	}
	// The token is read for each request, so that its file can be replaced.
	if file := os.Getenv("KVORUM_HTTP_TOKEN_FILE"); file != "" {
		token, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		outgoing.Header.Set("Authorization", "Bearer "+strings.Trim(string(token), "\ufeff \t\r\n"))
	}
	return outgoing, nil
}

// moveOn chooses the next node, unless another goroutine has already left the failed node. It
// returns false if ctx has ended.
func (c *Client) moveOn(ctx context.Context, failed int32) bool {
	if ctx.Err() != nil {
		return false
	}
	c.current.CompareAndSwap(failed, (failed+1)%int32(len(c.endpoints)))
	return sleep(ctx, 100*time.Millisecond)
}

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
