package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
)

// baseline is the name of the baseline server, and the argument that makes this program run it. For
// a Produce request, the server verifies the CRC, decodes the records if they are compressed,
// appends the batch to a file and responds. For a Fetch request, it waits for data and sends it
// from the page cache. It supports only the requests that internal/client/load sends, with one partition
// each.
const baseline = "baseline"

// server is the baseline server.
type server struct {
	dir    string
	synced bool // sync before responding
	codecs *batch.Codecs

	mu   sync.Mutex
	logs map[int32]*log
}

// log is a partition of the baseline server: a file of equally sized batches that is rolled when it
// is large. The previous file is kept, to match what the brokers retain (see side.prepare), because
// reusing recently freed memory is ten times cheaper on a virtual machine.
type log struct {
	file string // path of the active file; the previous file has the suffix "old"

	mu      sync.Mutex
	f       *os.File
	size    int64
	next    model.Offset
	batch   int64         // batch size in bytes
	records int64         // records per batch
	more    chan struct{} // closed at the next append; nil if no fetch is waiting
}

// serveBaseline runs the baseline server until it is killed or fails. args are the data directory,
// whether to sync, and the listen address.
func serveBaseline(args []string) error {
	if len(args) != 3 {
		return errors.New("expected three arguments: DIRECTORY SYNCED ADDRESS")
	}
	synced, err := strconv.ParseBool(args[1])
	if err != nil {
		return err
	}
	socket, err := net.Listen("tcp", args[2])
	if err != nil {
		return err
	}
	s := &server{dir: args[0], synced: synced, logs: map[int32]*log{}, codecs: batch.NewCodecs()}
	for {
		conn, err := socket.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer conn.Close()
			if err := s.serve(conn); !errors.Is(err, io.EOF) {
				fmt.Fprintf(os.Stderr, "%v\n", err)
			}
		}()
	}
}

// serve handles a connection's requests and returns the error that ended it. Requests that arrive
// together share one sync and one write of their responses.
func (s *server) serve(conn net.Conn) error {
	in := wire.NewFrameReader(conn, 1<<30)
	var out []byte
	var touched *log // the log with unsynced appends
	var from cursor
	defer from.close()
	for {
		frame, err := in.Next()
		if err != nil {
			return err
		}
		key, version, correlation, body := splitRequest(frame)
		if key == int16(kmsg.Fetch) {
			if err := s.fetch(conn, &from, correlation, version, body); err != nil {
				return err
			}
			continue
		}
		var l *log
		if out, l, err = s.produce(out, correlation, version, body); err != nil {
			return err
		}
		if touched != nil && touched != l {
			if err := s.sync(touched); err != nil {
				return err
			}
		}
		touched = l
		if in.Buffered() > 0 {
			continue
		}
		if err := s.sync(touched); err != nil {
			return err
		}
		if _, err := conn.Write(out); err != nil {
			return err
		}
		out = out[:0]
		touched = nil
	}
}

// splitRequest parses a request: key int16 │ version int16 │ correlation id int32 │ client id string │ body
func splitRequest(frame []byte) (key, version int16, correlation, body []byte) {
	const toClient = 8
	key = int16(binary.BigEndian.Uint16(frame))
	version = int16(binary.BigEndian.Uint16(frame[2:]))
	return key, version, frame[4:toClient], frame[toClient+2+int(binary.BigEndian.Uint16(frame[toClient:])):]
}

func (s *server) sync(l *log) error {
	if !s.synced {
		return nil
	}
	return l.f.Sync()
}

// log returns a partition's log, creating it if necessary.
func (s *server) log(partition int32) (*log, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.logs[partition]
	if l != nil {
		return l, nil
	}
	l = &log{file: filepath.Join(s.dir, strconv.Itoa(int(partition)))}
	var err error
	l.f, err = os.Create(l.file)
	s.logs[partition] = l
	return l, err
}

func (s *server) produce(dst, correlation []byte, version int16, body []byte) ([]byte, *log, error) {
	req := kmsg.ProduceRequest{Version: version}
	if err := req.UnsafeReadFrom(body); err != nil {
		return nil, nil, err
	}
	part := req.Topics[0].Partitions[0]
	b := batch.Batch(part.Records)
	if err := errors.Join(b.Check(), s.validate(b)); err != nil {
		return nil, nil, err
	}
	l, err := s.log(part.Partition)
	if err != nil {
		return nil, nil, err
	}
	base, err := s.append(l, b)
	if err != nil {
		return nil, nil, err
	}
	resp := kmsg.ProduceResponse{Version: version, Topics: []kmsg.ProduceResponseTopic{{
		Topic:      req.Topics[0].Topic,
		Partitions: []kmsg.ProduceResponseTopicPartition{{Partition: part.Partition, BaseOffset: int64(base)}},
	}}}
	at := len(dst)
	dst = resp.AppendTo(append(append(dst, 0, 0, 0, 0), correlation...))
	binary.BigEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst, l, nil
}

// validate decodes the records of a compressed batch.
func (s *server) validate(b batch.Batch) error {
	if b.Codec() == batch.None {
		return nil
	}
	for _, err := range s.codecs.Records(b, 0) {
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *server) append(l *log, b batch.Batch) (model.Offset, error) {
	const most = 200 << 20
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.size > most {
		if err := errors.Join(s.sync(l), l.f.Close(), os.Rename(l.file, l.file+"old")); err != nil {
			return 0, err
		}
		var err error
		if l.f, err = os.Create(l.file); err != nil {
			return 0, err
		}
		l.size = 0
	}
	base := l.next
	b.SetBaseOffset(base)
	if _, err := l.f.WriteAt(b, l.size); err != nil {
		return 0, err
	}
	l.size += int64(len(b))
	l.next = b.NextOffset()
	l.batch = int64(len(b))
	l.records = int64(b.Count())
	if l.more != nil {
		close(l.more)
		l.more = nil
	}
	return base, nil
}

// wait blocks until the log contains offset, for at most the consumers' 500 ms maximum wait.
func (l *log) wait(offset int64) {
	l.mu.Lock()
	if int64(l.next) > offset {
		l.mu.Unlock()
		return
	}
	if l.more == nil {
		l.more = make(chan struct{})
	}
	more := l.more
	l.mu.Unlock()
	select {
	case <-more:
	case <-time.After(500 * time.Millisecond):
	}
}

// fetch responds with whole batches from the requested offset. Large responses use sendfile.
func (s *server) fetch(conn net.Conn, from *cursor, correlation []byte, version int16, body []byte) error {
	req := kmsg.FetchRequest{Version: version}
	if err := req.UnsafeReadFrom(body); err != nil {
		return err
	}
	part := req.Topics[0].Partitions[0]
	l, err := s.log(part.Partition)
	if err != nil {
		return err
	}
	l.wait(part.FetchOffset)
	l.mu.Lock()
	size := l.size
	next := l.next
	each := l.batch
	records := max(1, l.records)
	l.mu.Unlock()
	at := part.FetchOffset / records * each
	n := min(size-at, max(each, int64(part.PartitionMaxBytes)/each*each))
	resp := kmsg.FetchResponse{Version: version, Topics: []kmsg.FetchResponseTopic{{
		Topic:      req.Topics[0].Topic,
		Partitions: []kmsg.FetchResponseTopicPartition{{Partition: part.Partition, HighWatermark: int64(next)}},
	}}}
	head := resp.AppendTo(append(make([]byte, 4, 128), correlation...)) // the last field is the size of the records
	binary.BigEndian.PutUint32(head, uint32(int64(len(head)-4)+n))
	binary.BigEndian.PutUint32(head[len(head)-4:], uint32(n))
	const few = 64 << 10
	if n <= few {
		head = append(head, make([]byte, n)...)
		if _, err := l.f.ReadAt(head[len(head)-int(n):], at); err != nil {
			return err
		}
	}
	if _, err := conn.Write(head); err != nil || n <= few {
		return err
	}
	return from.send(conn, l.file, at, n)
}

// cursor is a connection's own open file and read position, so that a sequential read needs no
// system call other than sendfile. Logs that are read this way are not written concurrently.
type cursor struct {
	f  *os.File // nil before the first send
	at int64
}

// send sends n bytes of file, starting at position at.
func (p *cursor) send(conn net.Conn, file string, at, n int64) (err error) {
	if p.f == nil || p.f.Name() != file {
		p.close()
		if p.f, err = os.Open(file); err != nil {
			return err
		}
	}
	if at != p.at {
		if _, err := p.f.Seek(at, io.SeekStart); err != nil {
			return err
		}
	}
	p.at = at + n
	_, err = io.CopyN(conn, p.f, n)
	return err
}

func (p *cursor) close() {
	if p.f != nil {
		_ = p.f.Close() // the file is read-only
	}
	*p = cursor{}
}
