package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
)

// The minimal durable server shows what the disk allows. It verifies a batch's CRC, appends it to a
// file per partition, sends it to the other nodes, and responds once every node has synced it. It has
// no indexes, producer state or metadata, and supports only the requests that internal/client/load sends.
const (
	minimal = "minimal" // the argument that makes this program run the server

	perFile = "minimal-file"    // the side that syncs each partition's file
	shared  = "minimal-journal" // the side that syncs one shared journal

	// peersFile, in the parent of the data directory, lists the addresses of all nodes. The leader of
	// partition p is node p modulo their number.
	peersFile = "peers"

	// tailed is the prefix of the topics that have a consumer. Their offsets start at 0 in each topic.
	tailed = "tailed-"

	// readSize lets one read return all small requests in flight. Larger ones mostly bypass the buffer.
	readSize   = 8 << 10
	lengthSize = 4 // the prefix of a frame
)

type minimalServer struct {
	store *minimalStore
	dir   string
	addr  string

	mu     sync.Mutex
	topics map[string]*minimalTopic
}

// minimalTopic holds the acknowledged batches that the topic's only consumer has not fetched yet.
type minimalTopic struct {
	next   map[int32]model.Offset
	unread map[int32][]byte
	more   chan struct{} // capacity 1
}

// unacked is a Produce request that waits for its syncs.
type unacked struct {
	response   []byte
	synced     *commit
	replicated bool

	topic     string
	partition int32
	batch     batch.Batch // a copy, if the topic has a consumer
}

// follower is a leader's connection to another node.
type follower struct {
	out *bufio.Writer
	in  *wire.FrameReader
}

// serveMinimal runs the server until it is killed or fails. args are the data directory, the side
// and the listen address.
func serveMinimal(args []string) error {
	if len(args) != 3 {
		return errors.New("expected three arguments: DIRECTORY SIDE ADDRESS")
	}
	store, err := newMinimalStore(args[0], args[1] == shared)
	if err != nil {
		return err
	}
	socket, err := net.Listen("tcp", args[2])
	if err != nil {
		return err
	}
	s := &minimalServer{store: store, dir: args[0], addr: args[2], topics: map[string]*minimalTopic{}}
	for {
		conn, err := socket.Accept()
		if err != nil {
			return err
		}
		go func() {
			c := &minimalConn{minimalServer: s, conn: conn, queue: make(chan unacked, 1024)}
			if err := c.serve(); !errors.Is(err, io.EOF) {
				fmt.Fprintf(os.Stderr, "%v\n", err)
			}
		}()
	}
}

// minimalConn is a connection from a client or a leader. One goroutine reads and appends, and another
// responds, so that all requests in flight are synced concurrently.
type minimalConn struct {
	*minimalServer
	conn      net.Conn
	queue     chan unacked
	peers     []string // nil before the first Produce request
	followers []follower
	dialed    []net.Conn
	reads     string // the topic that the connection fetches
}

func (c *minimalConn) serve() error {
	defer close(c.queue)
	go func() {
		if err := c.respond(); err != nil {
			fmt.Fprintf(os.Stderr, "%v\n", err)
		}
		for _, conn := range append(c.dialed, c.conn) {
			_ = conn.Close()
		}
	}()
	socket := bufio.NewReaderSize(c.conn, readSize)
	in := wire.NewFrameReader(socket, 1<<30)
	for {
		frame, err := in.Next()
		if err != nil {
			return err
		}
		key, version, correlation, body := splitRequest(frame)
		if key == int16(kmsg.Fetch) {
			err = c.fetch(correlation, version, body)
		} else {
			err = c.produce(frame, correlation, version, body)
		}
		// The requests of a connection have one size. Those that arrive together share a sync and a send.
		last := in.Buffered()+socket.Buffered() < lengthSize+len(frame)
		if last && key != int16(kmsg.Fetch) {
			c.store.startSync()
		}
		for _, f := range c.followers {
			if err == nil && last {
				err = f.out.Flush()
			}
		}
		if err != nil {
			return err
		}
	}
}

// leads reports whether this node leads a partition. If so, it connects to the other nodes.
func (c *minimalConn) leads(partition int32) (bool, error) {
	if c.peers == nil {
		text, err := os.ReadFile(filepath.Join(filepath.Dir(c.dir), peersFile))
		if err != nil {
			return false, err
		}
		c.peers = strings.Fields(string(text))
	}
	leads := c.peers[int(partition)%len(c.peers)] == c.addr
	if !leads || c.followers != nil {
		return leads, nil
	}
	for _, addr := range c.peers {
		if addr == c.addr {
			continue
		}
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return false, err
		}
		c.dialed = append(c.dialed, conn)
		c.followers = append(c.followers, follower{bufio.NewWriterSize(conn, 32<<10), wire.NewFrameReader(conn, 1<<20)})
	}
	return true, nil
}

func (c *minimalConn) produce(frame, correlation []byte, version int16, body []byte) error {
	req := kmsg.ProduceRequest{Version: version}
	if err := req.UnsafeReadFrom(body); err != nil {
		return err
	}
	topic := req.Topics[0].Topic
	part := req.Topics[0].Partitions[0]
	leads, err := c.leads(part.Partition)
	if err = errors.Join(err, batch.Batch(part.Records).Check()); err != nil {
		return err
	}
	for _, f := range c.followers { // an error is reported by Flush
		_, _ = f.out.Write(binary.BigEndian.AppendUint32(f.out.AvailableBuffer(), uint32(len(frame))))
		_, _ = f.out.Write(frame)
	}
	u := unacked{replicated: len(c.followers) > 0, partition: part.Partition}
	if u.synced, err = c.store.append(part.Partition, part.Records); err != nil {
		return err
	}
	if leads && strings.HasPrefix(topic, tailed) {
		u.topic = strings.Clone(topic)
		u.batch = slices.Clone(part.Records)
	}
	u.response = response(correlation, &kmsg.ProduceResponse{Version: version, Topics: []kmsg.ProduceResponseTopic{{
		Topic: topic, Partitions: []kmsg.ProduceResponseTopicPartition{{Partition: part.Partition}},
	}}})
	c.queue <- u
	return nil
}

func response(correlation []byte, resp kmsg.Response) []byte {
	frame := resp.AppendTo(append(make([]byte, 4, 96), correlation...))
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame
}

// respond sends the responses in order. Those that are ready together share one write.
func (c *minimalConn) respond() error {
	out := bufio.NewWriter(c.conn)
	for u := range c.queue {
		ready := u.synced.finished()
		if u.replicated {
			ready = ready && !slices.ContainsFunc(c.followers, func(f follower) bool { return f.in.Buffered() == 0 })
		}
		if !ready {
			_ = out.Flush() // the last Flush reports the error
		}
		<-u.synced.done
		if u.synced.err != nil {
			return u.synced.err
		}
		for i := 0; u.replicated && i < len(c.followers); i++ {
			if _, err := c.followers[i].in.Next(); err != nil {
				return err
			}
		}
		if u.batch != nil {
			c.publish(u)
		}
		_, _ = out.Write(u.response)
		if len(c.queue) == 0 {
			if err := out.Flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *minimalServer) topicLocked(name string) *minimalTopic {
	if s.topics[name] == nil {
		s.topics[name] = &minimalTopic{
			next:   map[int32]model.Offset{},
			unread: map[int32][]byte{},
			more:   make(chan struct{}, 1),
		}
	}
	return s.topics[name]
}

func (s *minimalServer) publish(u unacked) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.topicLocked(u.topic)
	u.batch.SetBaseOffset(t.next[u.partition])
	t.next[u.partition] = u.batch.NextOffset()
	t.unread[u.partition] = append(t.unread[u.partition], u.batch...)
	select {
	case t.more <- struct{}{}:
	default:
	}
}

// fetch responds with all unread batches of the topic that the connection's first request named.
func (c *minimalConn) fetch(correlation []byte, version int16, body []byte) error {
	req := kmsg.FetchRequest{Version: version}
	if err := req.ReadFrom(body); err != nil {
		return err
	}
	if len(req.Topics) > 0 {
		c.reads = req.Topics[0].Topic
	}
	c.mu.Lock()
	t := c.topicLocked(c.reads)
	c.mu.Unlock()
	select {
	case <-t.more:
	case <-time.After(time.Duration(req.MaxWaitMillis) * time.Millisecond):
	}
	topic := kmsg.FetchResponseTopic{Topic: c.reads}
	c.mu.Lock()
	for p, data := range t.unread {
		topic.Partitions = append(topic.Partitions, kmsg.FetchResponseTopicPartition{
			Partition:     p,
			HighWatermark: int64(t.next[p]),
			RecordBatches: data,
		})
	}
	clear(t.unread)
	c.mu.Unlock()
	_, err := c.conn.Write(response(correlation, &kmsg.FetchResponse{
		Version:   version,
		SessionID: 1,
		Topics:    []kmsg.FetchResponseTopic{topic},
	}))
	return err
}
