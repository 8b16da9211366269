package kvorum

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/url"
	"strings"
	"time"
)

// A stream has a heartbeat every 10 s, so a longer silence means that its node is gone.
const idleLimit = 15 * time.Second

// Leader is the state of an election. Token is 0 while there is no leader.
type Leader struct {
	Value string
	Token int64
}

// Observe calls onChange with the leader of an election, now and after changes. It returns when
// ctx ends, or with an Error.
func (c *Client) Observe(ctx context.Context, name string, onChange func(Leader)) error {
	return c.events(ctx, "/v1/elections/"+url.PathEscape(name)+"/observe", func(data []byte) error {
		var leader Leader
		if err := json.Unmarshal(data, &leader); err != nil {
			return err
		}
		onChange(leader)
		return nil
	})
}

// Follow calls onChange with all keys that have the prefix, now and after each change. Each call
// gets a new map. Follow returns when ctx ends, or with an Error.
func (c *Client) Follow(ctx context.Context, prefix string, onChange func(revision int64, values map[string]string)) error {
	for {
		err := c.listAndWatch(ctx, "?prefix="+url.QueryEscape(prefix), onChange)
		// After a compaction, the missed changes are gone, so list the keys again.
		if code := Code(err); code != "ERR_COMPACTED" && code != "ERR_UNAVAILABLE" {
			return err
		}
		log.Printf("kvorum: listing %s again: %v", prefix, err)
	}
}

func (c *Client) listAndWatch(ctx context.Context, query string, onChange func(int64, map[string]string)) error {
	var revision int64
	var entries []entry
	for cursor := ""; ; {
		var page struct {
			Revision   int64
			Entries    []entry
			NextCursor string
		}
		if err := c.Call(ctx, "GET", "/v1/kv"+query+"&cursor="+url.QueryEscape(cursor), nil, &page); err != nil {
			return err
		}
		revision, entries, cursor = page.Revision, append(entries, page.Entries...), page.NextCursor
		if cursor == "" {
			break
		}
	}
	values := map[string]string{}
	report := func(revision int64, entries []entry) error {
		for _, e := range entries {
			if err := e.applyTo(values); err != nil {
				return err
			}
		}
		copied := make(map[string]string, len(values))
		for key, value := range values {
			copied[key] = value
		}
		onChange(revision, copied)
		return nil
	}
	if err := report(revision, entries); err != nil {
		return err
	}
	return c.events(ctx, fmt.Sprintf("/v1/watch%s&from=%d", query, revision+1), func(data []byte) error {
		var change struct {
			Revision int64
			Events   []entry
		}
		if err := json.Unmarshal(data, &change); err != nil {
			return err
		}
		return report(change.Revision, change.Events)
	})
}

// entry is a key in a list or in a change.
type entry struct{ Type, Key, KeyEncoding, Value, Encoding string }

func (e entry) applyTo(values map[string]string) (err error) {
	key, value := []byte(e.Key), []byte(e.Value)
	if e.KeyEncoding == "base64url" {
		key, err = base64.RawURLEncoding.DecodeString(e.Key)
	}
	if e.Encoding == "base64" && err == nil {
		value, err = base64.StdEncoding.DecodeString(e.Value)
	}
	if e.Type == "delete" {
		delete(values, string(key))
	} else {
		values[string(key)] = string(value)
	}
	return err
}

// events passes on the data of a stream's events. If the stream breaks, it resumes at the next node.
func (c *Client) events(ctx context.Context, path string, onData func([]byte) error) error {
	r := request{method: "GET", path: path, headers: map[string]string{}}
	var warned time.Time
	for {
		node := c.current.Load()
		err := c.stream(ctx, node, r, func(event map[string]string) error {
			if event["event"] == "error" {
				return errors.New(event["data"]) // if the error lasts, the next request gets it as its status
			}
			if event["event"] == "" && event["data"] != "" {
				if err := onData([]byte(event["data"])); err != nil {
					return err
				}
			}
			if event["id"] != "" {
				r.headers["Last-Event-ID"] = event["id"]
			}
			return nil
		})
		if Code(err) != "" {
			return err
		}
		if !c.moveOn(ctx, node) {
			return ctx.Err()
		}
		if time.Since(warned) >= idleLimit {
			warned = time.Now()
			log.Printf("kvorum: resuming %s, which failed at %s: %v", path, c.endpoints[node], err)
		}
	}
}

// stream passes on the fields of each complete event of one connection.
func (c *Client) stream(ctx context.Context, node int32, r request, onEvent func(map[string]string) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(idleLimit, cancel)
	defer idle.Stop()
	body, err := c.open(ctx, node, r)
	if err != nil {
		return err
	}
	defer body.Close()
	// All changes of a revision are one line, and a bufio.Scanner would stop at 64 KiB.
	lines := bufio.NewReader(idleReader{body, idle})
	for event := map[string]string{}; ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			return err
		}
		if line != "\n" {
			field, text, _ := strings.Cut(line[:len(line)-1], ": ")
			event[field] = text
			continue
		}
		if err := onEvent(event); err != nil {
			return err
		}
		event = map[string]string{}
	}
}

// idleReader runs the timer only while it waits for bytes, so a slow callback breaks no stream.
type idleReader struct {
	body io.Reader
	idle *time.Timer
}

func (r idleReader) Read(buffer []byte) (int, error) {
	r.idle.Reset(idleLimit)
	defer r.idle.Stop()
	return r.body.Read(buffer)
}
