package mysql

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/klauspost/compress/zstd"
)

// The types of events.
const (
	eventQuery         = 2
	eventRotate        = 4
	eventFormat        = 15
	eventXID           = 16
	eventLoadQuery     = 18
	eventTableMap      = 19
	eventWriteV1       = 23
	eventUpdateV1      = 24
	eventDeleteV1      = 25
	eventIncident      = 26
	eventHeartbeat     = 27
	eventRowsQuery     = 29
	eventWrite         = 30
	eventUpdate        = 31
	eventDelete        = 32
	eventGTID          = 33
	eventAnonymousGTID = 34
	eventPreviousGTIDs = 35
	eventXAPrepare     = 38
	eventPartialUpdate = 39
	eventPayload       = 40
	eventHeartbeatV2   = 41
	eventTaggedGTID    = 42
)

const (
	headerBytes   = 19
	checksumBytes = 4
	// firstEvent is the position of the first event in a file.
	firstEvent = 4
	// maxEventBytes is the largest value of max_allowed_packet, with room for the event's header.
	maxEventBytes = 1<<30 + 1<<10
	// keptBufferBytes is the largest buffer that is used for the next event again.
	keptBufferBytes = 1 << 20
	// maxWindowBytes is the window of zstd's highest level.
	maxWindowBytes = 128 << 20
)

var (
	errTruncated = errors.New("the event is shorter than its content")
	errEndOfLog  = errors.New("the server ended the binary log stream")
)

// event is an event of the binary log. Its body is valid until the next one is read.
type event struct {
	kind              byte
	seconds, serverID int64
	start, end        int64 // in the file; in a compressed transaction, those of the whole; end is 0 if it is not in a file
	compressed        bool
	body              []byte
}

// message reads one message of MySQL's protocol, which may span several packets.
type message struct {
	in   *bufio.Reader
	left int  // in the current packet
	more bool // another packet follows
}

func (m *message) Read(b []byte) (int, error) {
	for m.left == 0 {
		if !m.more {
			return 0, io.EOF
		}
		header, err := m.in.Peek(4)
		if err != nil {
			return 0, closed(err)
		}
		m.left = int(binary.LittleEndian.Uint32(header)) & mysql.MaxPayloadLen
		m.more = m.left == mysql.MaxPayloadLen
		_, _ = m.in.Discard(4) // Peek has buffered them
	}
	n, err := m.in.Read(b[:min(len(b), m.left)])
	m.left -= n
	return n, closed(err)
}

func closed(err error) error {
	if errors.Is(err, io.EOF) {
		return errors.New("the server closed the connection")
	}
	return err
}

// binlog reads events from a connection, and unpacks compressed transactions as it goes.
type binlog struct {
	message  message
	checksum bool
	buffer   []byte
	end      int64 // of the last event of the current file
	mariaDB  bool

	payload  event     // the compressed transaction that is being read
	inner    io.Reader // its events; nil outside of one
	unpacker *zstd.Decoder
}

// subscription is what a replica asks of the server.
type subscription struct {
	mariaDB   bool
	serverID  uint32
	after     *gtidSet // nil to start at from
	from      offset
	heartbeat time.Duration
}

// startBinlog turns a session into a stream of events.
func startBinlog(c *conn, s subscription) (*binlog, error) {
	// With the checksum NONE, the first event, which precedes the format description, has none.
	variables := fmt.Sprintf(
		"SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @master_heartbeat_period = %d, "+
			"@source_heartbeat_period = %[1]d",
		s.heartbeat,
	)
	if s.mariaDB {
		variables += ", @mariadb_slave_capability = 4" // the replica understands GTID events
		if s.after != nil {
			variables += fmt.Sprintf(", @slave_connect_state = '%s'", s.after)
		}
	}
	if err := c.exec(variables); err != nil {
		return nil, err
	}
	command, err := s.command()
	if err != nil {
		return nil, err
	}
	c.client.ResetSequence()
	if err := c.client.WritePacket(command); err != nil {
		return nil, err
	}
	return &binlog{message: message{in: bufio.NewReaderSize(c.client.Conn.Conn, 64<<10)}, mariaDB: s.mariaDB}, nil
}

// command returns the packet that asks for the events.
func (s subscription) command() ([]byte, error) {
	const sendAnnotations = 2 // without them, MariaDB's stream has holes
	le := binary.LittleEndian
	command := make([]byte, 4) // WritePacket fills in the header
	from := s.from
	switch {
	case s.after != nil && s.mariaDB: // the session has the position
		from = offset{}
	case s.after != nil:
		set := s.after.intervals.Encode()
		command = le.AppendUint16(append(command, mysql.COM_BINLOG_DUMP_GTID), 0)
		command = le.AppendUint32(command, s.serverID)
		command = le.AppendUint32(command, 0) // no file name
		command = le.AppendUint64(command, firstEvent)
		return append(le.AppendUint32(command, uint32(len(set))), set...), nil
	case from.pos > math.MaxUint32:
		return nil, fmt.Errorf(
			"the server cannot resume at %s, beyond 4 GiB; set the offset to position 4 of the next file", from,
		)
	}
	var flags uint16
	if s.mariaDB {
		flags = sendAnnotations
	}
	command = le.AppendUint32(append(command, mysql.COM_BINLOG_DUMP), uint32(max(from.pos, firstEvent)))
	command = le.AppendUint16(command, flags)
	command = le.AppendUint32(command, s.serverID)
	return append(command, from.file...), nil
}

func (b *binlog) close() {
	if b.unpacker != nil {
		b.unpacker.Close()
	}
}

// next returns the next event.
func (b *binlog) next() (event, error) {
	for {
		if b.inner != nil {
			if e, err := b.nextInner(); !errors.Is(err, io.EOF) {
				return e, err
			}
			b.inner = nil
		}
		e, err := b.nextOuter()
		if err == nil && b.mariaDB && e.kind >= eventCompressedQuery {
			return uncompress(e)
		}
		if err != nil || e.kind != eventPayload {
			return e, err
		}
		if err := b.openPayload(e); err != nil {
			return e, fmt.Errorf("invalid compressed transaction: %w", err)
		}
	}
}

func (b *binlog) nextOuter() (event, error) {
	if b.message.left > 0 || b.message.more { // the checksum of a compressed transaction
		if _, err := io.Copy(io.Discard, &b.message); err != nil {
			return event{}, err
		}
	}
	b.message.more = true
	if err := b.read(&b.message, 0, 1); err != nil {
		return event{}, err
	}
	if status := b.buffer[0]; status != mysql.OK_HEADER {
		text, _ := io.ReadAll(io.LimitReader(&b.message, 4<<10)) // what has arrived is enough
		if status != mysql.ERR_HEADER || len(text) < 8 {
			return event{}, errEndOfLog
		}
		return event{}, &mysql.MyError{
			Code:    binary.LittleEndian.Uint16(text),
			State:   string(text[3:8]),
			Message: string(text[8:]),
		}
	}
	e, size, err := b.readHeader(&b.message)
	if err != nil {
		return e, err
	}
	// Since 11.4, MariaDB leaves out the positions within a transaction. Events without a time are not in a file.
	if b.mariaDB && e.end == 0 && e.seconds != 0 && e.kind != eventFormat && b.end != 0 {
		e.end = (b.end + int64(size)) & math.MaxUint32
	}
	if e.end != 0 && e.kind != eventHeartbeat && e.kind != eventHeartbeatV2 {
		// Positions have 32 bits, but one transaction can make a file larger.
		if e.end |= b.end &^ math.MaxUint32; e.end < b.end && b.end-e.end > math.MaxInt32 {
			e.end += 1 << 32
		}
		b.end = e.end
		e.start = e.end - int64(size)
	}
	if e.kind == eventRotate {
		b.end = 0
	}
	if e.kind == eventPayload {
		return e, nil
	}
	if err := b.read(&b.message, headerBytes, size); err != nil {
		return e, err
	}
	e.body, err = b.verify(e.kind)
	return e, err
}

// verify checks the checksum of the event in the buffer, and returns its body.
func (b *binlog) verify(kind byte) ([]byte, error) {
	n := len(b.buffer) - checksumBytes
	switch {
	case (b.checksum || kind == eventFormat) && n < headerBytes:
		return nil, errTruncated
	case kind == eventFormat: // the server changes its header after it has computed the checksum
		b.checksum = b.buffer[n-1] == 1
	case !b.checksum:
		return b.buffer[headerBytes:], nil
	case crc32.ChecksumIEEE(b.buffer[:n]) != binary.LittleEndian.Uint32(b.buffer[n:]):
		return nil, errors.New("checksum mismatch: the event is corrupt")
	}
	return b.buffer[headerBytes:n], nil
}

// read fills a range of the buffer, which then ends there.
func (b *binlog) read(in io.Reader, from, to int) error {
	if from == 0 && cap(b.buffer) > keptBufferBytes {
		b.buffer = nil
	}
	b.buffer = slices.Grow(b.buffer[:from], to-from)[:to]
	_, err := io.ReadFull(in, b.buffer[from:])
	if from > 0 && errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

func (b *binlog) readHeader(in io.Reader) (e event, size int, err error) {
	if err := b.read(in, 0, headerBytes); err != nil {
		return e, 0, err
	}
	h := buffer{data: b.buffer}
	e.seconds = int64(h.uint(4))
	e.kind = byte(h.uint(1))
	e.serverID = int64(h.uint(4))
	size = int(h.uint(4))
	e.end = int64(h.uint(4))
	if size < headerBytes || size > maxEventBytes && e.kind != eventPayload {
		return e, 0, fmt.Errorf("invalid event size %d: the limit is 1 GiB", size)
	}
	return e, size, nil
}

// openPayload reads the fields of a compressed transaction, up to its content.
func (b *binlog) openPayload(e event) error {
	const (
		sizeField        = 1
		compressionField = 2
		zstdType         = 0
		noneType         = 255
	)
	fields := map[byte]uint64{}
	for {
		if err := b.read(&b.message, 0, 1); err != nil {
			return err
		}
		if b.buffer[0] == 0 {
			break
		}
		if err := b.read(&b.message, 1, 2); err != nil {
			return err
		}
		if err := b.read(&b.message, 2, 2+int(b.buffer[1])); err != nil {
			return err
		}
		fields[b.buffer[0]] = (&buffer{data: b.buffer[2:]}).packed()
	}
	b.payload = e
	b.inner = io.LimitReader(&b.message, int64(fields[sizeField]))
	switch fields[compressionField] {
	case noneType:
		return nil
	case zstdType:
	default:
		return fmt.Errorf("compression type %d is not supported", fields[compressionField])
	}
	if b.unpacker == nil {
		var err error
		b.unpacker, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindowBytes))
		if err != nil {
			return err
		}
	}
	packed := b.inner
	b.inner = b.unpacker
	return b.unpacker.Reset(packed)
}

// nextInner returns the next event of a compressed transaction, or io.EOF.
func (b *binlog) nextInner() (event, error) {
	e, size, err := b.readHeader(b.inner)
	if err == nil && e.kind == eventPayload { // readHeader does not limit its size
		err = errors.New("invalid compressed transaction: it contains another")
	}
	if err == nil {
		err = b.read(b.inner, headerBytes, size)
	}
	if err != nil {
		return e, err
	}
	e.start = b.payload.start
	e.end = b.payload.end
	e.compressed = true
	e.body = b.buffer[headerBytes:]
	return e, nil
}

// buffer reads the body of an event. After its end, all reads return zeros and err is set.
type buffer struct {
	data []byte
	err  error
}

func (b *buffer) bytes(n int) []byte {
	if n < 0 || n > len(b.data) {
		b.data = nil
		b.err = errTruncated
		return nil
	}
	taken := b.data[:n:n]
	b.data = b.data[n:]
	return taken
}

// uint reads a little-endian number of n bytes.
func (b *buffer) uint(n int) (x uint64) {
	for i, digit := range b.bytes(n) {
		x |= uint64(digit) << (8 * i)
	}
	return x
}

// int reads a signed little-endian number of n bytes.
func (b *buffer) int(n int) int64 { return int64(b.uint(n)<<(64-8*n)) >> (64 - 8*n) }

// big reads a big-endian number of n bytes.
func (b *buffer) big(n int) int64 { return int64(bigEndian(b.bytes(n))) }

// sized reads bytes that follow their length of n bytes.
func (b *buffer) sized(n int) []byte { return b.bytes(int(b.uint(n))) }

// packed reads a length-encoded integer of the client protocol.
func (b *buffer) packed() uint64 {
	switch first := b.uint(1); first {
	case 252:
		return b.uint(2)
	case 253:
		return b.uint(3)
	case 254:
		return b.uint(8)
	default:
		return first
	}
}

// varint reads an integer of MySQL's serialization format, whose lowest bits count its bytes.
func (b *buffer) varint() uint64 {
	first := b.uint(1)
	more := bits.TrailingZeros8(^uint8(first))
	if more == 8 {
		return b.uint(8)
	}
	return (first | b.uint(more)<<8) >> (more + 1)
}
