package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// frame is an encoded request, including its length prefix.
type frame []byte

// encode encodes req at the given version.
func encode(req kmsg.Request, version int16) frame {
	req.SetVersion(version)
	f := kmsg.NewRequestFormatter(kmsg.FormatterClientID("bench"))
	return f.AppendRequest(nil, req, 0)
}

// clients is a set of raw connections that share a workload.
type clients struct {
	conns  []net.Conn
	window int
}

func (b *bench) dial(addr string) (*clients, error) {
	c := &clients{window: b.window}
	for range b.conns {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			c.close()
			return nil, err
		}
		c.conns = append(c.conns, conn)
	}
	return c, nil
}

func (c *clients) close() {
	for _, conn := range c.conns {
		_ = conn.Close()
	}
}

// round sends every frame and decodes each response into a value of the same type as the parameter
// like. It calls the callback got with the frame's index and its response, concurrently from
// several goroutines. Frame i uses connection i modulo the number of connections, and each
// connection has up to c.window requests in flight.
func (c *clients) round(
	ctx context.Context, frames []frame, like kmsg.Response, got func(i int, resp kmsg.Response) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(ctx, func() {
		for _, conn := range c.conns {
			_ = conn.SetDeadline(time.Unix(1, 0))
		}
	})
	defer stop()
	var wg sync.WaitGroup
	for n, conn := range c.conns {
		wg.Go(func() {
			if err := c.runConn(n, conn, frames, like, got); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// runConn performs connection n's part of a round.
func (c *clients) runConn(
	n int, conn net.Conn, frames []frame, like kmsg.Response, got func(i int, resp kmsg.Response) error,
) error {
	r := reader{conn: conn, buf: make([]byte, 0, 64<<10)}
	resp := kmsg.ResponseForKey(like.Key())
	resp.SetVersion(like.GetVersion())
	var out []byte
	for from := n; from < len(frames); {
		out = out[:0]
		end := from
		for range c.window {
			if end >= len(frames) {
				break
			}
			out = append(out, frames[end]...)
			end += len(c.conns)
		}
		if _, err := conn.Write(out); err != nil {
			return err
		}
		for ; from < end; from += len(c.conns) {
			body, err := r.next()
			if err != nil {
				return err
			}
			body = body[4:] // correlation id
			if resp.IsFlexible() {
				body = body[1:] // the empty tagged fields of the response header
			}
			if err := resp.ReadFrom(body); err != nil {
				return err
			}
			if err := got(from, resp); err != nil {
				return fmt.Errorf("request %d: %w", from, err)
			}
		}
	}
	return nil
}

// reader reads length-prefixed frames from a connection.
type reader struct {
	conn net.Conn
	buf  []byte // buffered bytes; those from index at on are unconsumed
	at   int
}

// next returns the next frame's payload, which is valid until the following call.
func (r *reader) next() ([]byte, error) {
	need := 4
	for {
		have := r.buf[r.at:]
		if len(have) >= 4 {
			need = 4 + int(binary.BigEndian.Uint32(have))
		}
		if len(have) >= need {
			r.at += need
			return have[4:need], nil
		}
		r.buf = append(r.buf[:0], have...)
		r.at = 0
		if cap(r.buf) < need {
			r.buf = append(make([]byte, 0, 2*need), r.buf...)
		}
		n, err := r.conn.Read(r.buf[len(r.buf):cap(r.buf)])
		if n == 0 && err == nil {
			err = io.ErrNoProgress
		}
		if err != nil {
			return nil, err
		}
		r.buf = r.buf[:len(r.buf)+n]
	}
}
