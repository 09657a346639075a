package main

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	chunkSize = 64 << 10
	// chunksInFlight limits one direction of a connection to 4 MiB in flight, as Linux's largest send buffer does.
	chunksInFlight = 64
)

// A proxy stands for a long link to one listener. It delays each byte by half of a round trip, and a new connection by
// a whole one. It has no slow start, and loses nothing.
type proxy struct {
	addr, target string
	roundTrip    time.Duration
	// isCut makes the proxy discard everything and close nothing, as the network does when a region is lost.
	isCut  atomic.Bool
	chunks sync.Pool
}

// A chunk is the result of one read. It is empty at the end of the stream.
type chunk struct {
	data []byte
	due  time.Time
}

// startProxy returns a proxy that runs until ctx ends.
func startProxy(ctx context.Context, target string, roundTrip time.Duration) (*proxy, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { listener.Close() })
	p := &proxy{addr: listener.Addr().String(), target: target, roundTrip: roundTrip}
	p.chunks.New = func() any { return &chunk{data: make([]byte, chunkSize)} }
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go p.serve(ctx, client)
		}
	}()
	return p, nil
}

func (p *proxy) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	if retry.Sleep(ctx, p.roundTrip) != nil {
		return
	}
	server, err := new(net.Dialer).DialContext(ctx, "tcp", p.target)
	if err == nil {
		defer server.Close()
		ended := make(chan struct{}, 2)
		go p.forward(server, client, ended)
		go p.forward(client, server, ended)
		select {
		case <-ended:
		case <-ctx.Done():
		}
	}
	if p.isCut.Load() {
		<-ctx.Done()
	}
}

// forward copies one direction of a connection, and then sends to ended.
func (p *proxy) forward(to, from net.Conn, ended chan<- struct{}) {
	inFlight := make(chan *chunk, chunksInFlight)
	go func() {
		defer close(inFlight)
		for {
			c := p.chunks.Get().(*chunk)
			n, err := from.Read(c.data[:chunkSize])
			c.data = c.data[:n]
			c.due = time.Now().Add(p.roundTrip / 2)
			inFlight <- c
			if err != nil {
				return
			}
		}
	}()
	for c := range inFlight {
		_ = retry.Sleep(context.Background(), time.Until(c.due)) // the delay is at most half a round trip
		if !p.isCut.Load() {
			_, _ = to.Write(c.data) // the other direction notices a closed connection
		}
		p.chunks.Put(c)
	}
	ended <- struct{}{}
}
