package quorum

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// This file is the client side of the protocol between controllers; handler.go is the server. If voter 3 is slow or
// down, the leader must go on replicating to voter 2. Send therefore only puts a frame, an encoded Raft message, into a
// queue, and a goroutine for each connection dials and writes. Frames are dropped when the queue is full or the voter
// is unreachable, which is safe because Raft retransmits.

const (
	// maxQueuedBytes limits the bytes queued on one connection to a voter. Raft retransmits, so the
	// excess is dropped.
	maxQueuedBytes = 2 * MaxFrame
	// requestBytes is the approximate size of the frames sent in one request.
	requestBytes = 4 << 20

	dialTimeout  = time.Second
	callTimeout  = 5 * time.Second
	redialPause  = 50 * time.Millisecond
	maxRedial    = time.Second
	refusedAfter = 2 // consecutive refused dials that show that the process is down
)

// Peers is the Transport that connects to the other voters' controller listeners. Heartbeats and
// votes use a separate connection, so that they are not queued behind entries.
type Peers struct {
	// Timeouts may be set before the first use.
	Timeouts Timeouts

	dial func(ctx context.Context, network, addr string) (net.Conn, error)
	log  *slog.Logger
	// refused is called when a voter's address refuses connections.
	refused func(Voter)

	ctx    context.Context
	cancel context.CancelFunc
	runs   sync.WaitGroup

	mu    sync.Mutex
	conns map[connKey]*peerConn
}

type connKey struct {
	dir    model.UUID
	urgent bool
}

// peerConn is one connection to a voter, with its send queue.
type peerConn struct {
	p  *Peers
	to Voter // guarded by Peers.mu

	wake wakeup.Signal // signals that frames are queued

	mu      sync.Mutex
	queue   [][]byte
	bytes   int
	running bool
}

// NewPeers returns a transport to the other voters. refused, if not nil, is called when a voter's
// address refuses connections.
func NewPeers(
	dial func(ctx context.Context, network, addr string) (net.Conn, error), log *slog.Logger, refused func(Voter),
) *Peers {
	p := &Peers{dial: dial, log: log, refused: refused, conns: make(map[connKey]*peerConn)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Close closes all connections.
func (p *Peers) Close() {
	p.cancel()
	p.runs.Wait()
}

// Send implements Transport.
func (p *Peers) Send(to Voter, frame []byte, urgent bool) {
	k := connKey{to.DirectoryID, urgent}
	p.mu.Lock()
	l := p.conns[k]
	if l == nil {
		l = &peerConn{p: p, wake: wakeup.New()}
		p.conns[k] = l
	}
	// A voter's address can change. The next dial uses the newest address.
	l.to = to
	p.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytes+len(frame) > maxQueuedBytes && len(l.queue) > 0 || p.ctx.Err() != nil {
		return
	}
	l.queue = append(l.queue, frame)
	l.bytes += len(frame)
	if !l.running {
		l.running = true
		p.runs.Go(l.run)
	}
	l.wake.Raise()
}

// run maintains the connection until Close. Frames that cannot be sent are dropped, because they
// would be stale by the time the voter is back.
func (l *peerConn) run() {
	refusals := 0
	for attempt := range retry.Doubling(redialPause, maxRedial).Loop(l.p.ctx) {
		l.p.mu.Lock()
		to := l.to
		l.p.mu.Unlock()
		client, err := l.p.connect(to)
		if err != nil {
			l.drop()
			// A refusal shows that no process listens on the port, whereas a timeout may be only a slow network. Report
			// it once per outage, so that a dead leader is replaced without waiting for the election timeout.
			if errors.Is(err, syscall.ECONNREFUSED) {
				if refusals++; refusals == refusedAfter && l.p.refused != nil {
					l.p.refused(to)
				}
			}
			attempt.SetPause(max(attempt.Pause(), l.p.Timeouts.Backoff))
			continue
		}
		refusals = 0
		l.serve(client, to)
		client.Close()
		// With TLS 1.3 a dial succeeds although the voter rejects the certificate. Without a pause, both nodes would
		// spend a core on handshakes.
		if wire.IsTLSAlert(client.Err()) {
			l.drop()
		} else {
			attempt.Reset()
			attempt.SetPause(0)
		}
	}
}

// serve sends queued frames until the connection breaks. It detects a broken connection even while idle, so that run
// dials again and notices at once that the voter has stopped.
func (l *peerConn) serve(client *wire.Client, to Voter) {
	for {
		frames := l.take()
		if len(frames) == 0 {
			select {
			case <-l.wake:
				continue
			case <-client.Done():
			case <-l.p.ctx.Done():
			}
			return
		}
		ctx, cancel := context.WithTimeout(l.p.ctx, l.p.callTimeout())
		err := client.Call(ctx, Key, version, func(dst []byte) []byte {
			dst = append(dst, opFrames)
			for _, f := range frames {
				dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(f))), f...)
			}
			return dst
		}, func([]byte) error { return nil })
		cancel()
		if err != nil {
			l.p.log.Debug("controller connection lost", "voter", to.ID, "error", err)
			return
		}
	}
}

// take dequeues up to about requestBytes of frames, and at least one if any is queued.
func (l *peerConn) take() [][]byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	bytes := 0
	for n < len(l.queue) && (n == 0 || bytes+len(l.queue[n]) <= requestBytes) {
		bytes += len(l.queue[n])
		n++
	}
	out := l.queue[:n:n]
	l.queue = l.queue[n:]
	l.bytes -= bytes
	return out
}

func (l *peerConn) drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue = nil
	l.bytes = 0
}

func (p *Peers) callTimeout() time.Duration { return max(callTimeout, p.Timeouts.Request) }

func (p *Peers) connect(to Voter) (*wire.Client, error) {
	ctx, cancel := context.WithTimeout(p.ctx, max(dialTimeout, p.Timeouts.Connect))
	defer cancel()
	return wire.Dial(ctx, p.dial, to.Address(), wire.ClientConfig{ClientID: "ottla-controller"})
}

// greet exchanges hellos with the controller at a voter's address.
func (p *Peers) greet(ctx context.Context, at Voter, me hello) (you hello, err error) {
	client, err := p.connect(at)
	if err != nil {
		return you, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, p.callTimeout())
	defer cancel()
	err = client.Call(
		ctx,
		Key,
		version,
		func(dst []byte) []byte { return me.encode(append(dst, opHello)) },
		func(body []byte) error {
			you, err = parseHello(body)
			return err
		},
	)
	return you, err
}

// Snapshot implements Transport.
func (p *Peers) Snapshot(ctx context.Context, from Voter, id SnapshotID) (io.ReadCloser, error) {
	client, err := p.connect(from)
	if err != nil {
		return nil, err
	}
	return &remoteSnapshot{ctx: ctx, client: client, id: id, timeout: p.callTimeout()}, nil
}

// remoteSnapshot reads a snapshot file from another voter.
type remoteSnapshot struct {
	ctx     context.Context
	client  *wire.Client
	id      SnapshotID
	timeout time.Duration
	at      int64
	buf     []byte // received but not yet returned by Read
	end     bool
}

func (r *remoteSnapshot) Read(b []byte) (int, error) {
	if len(r.buf) == 0 && !r.end {
		ctx, cancel := context.WithTimeout(r.ctx, r.timeout)
		defer cancel()
		err := r.client.Call(ctx, Key, version, func(dst []byte) []byte {
			be := binary.BigEndian
			dst = be.AppendUint64(append(dst, opSnapshot), uint64(r.id.End))
			dst = be.AppendUint64(be.AppendUint32(dst, uint32(r.id.Epoch)), uint64(r.at))
			return be.AppendUint32(dst, maxChunk)
		}, func(body []byte) error {
			r.buf = append(r.buf[:0], body...)
			return nil
		})
		if err != nil {
			return 0, err
		}
		r.at += int64(len(r.buf))
		// The server marks the end of the file with an empty chunk.
		r.end = len(r.buf) == 0
	}
	if r.end {
		return 0, io.EOF
	}
	n := copy(b, r.buf)
	r.buf = r.buf[n:]
	return n, nil
}

func (r *remoteSnapshot) Close() error { return r.client.Close() }

var _ Transport = (*Peers)(nil)
