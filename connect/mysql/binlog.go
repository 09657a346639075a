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

// This file speaks the replica's side of the replication protocol: it requests the binary log, and splits the bytes
// that arrive into events. stream.go interprets the events.
//
// MySQL can log a whole transaction as one compressed payload event, which may expand to gigabytes. To keep memory
// bounded, binlog decompresses straight from the connection, and returns the inner events one at a time, in a buffer
// that it reuses.

// The event type codes of MySQL's binary log. MariaDB's additional codes are in mariadbevents.go.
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
	// keptBufferBytes is the size of the largest buffer that is reused for the next event. A larger buffer is released,
	// so that a single huge row does not keep its memory allocated.
	keptBufferBytes = 1 << 20
	// maxWindowBytes is the window of zstd's highest level.
	maxWindowBytes = 128 << 20
)

var (
	errTruncated = errors.New("the event is shorter than its content")
	errEndOfLog  = errors.New("the server ended the binary log stream")
)

// event is an event of the binary log. Its body is valid only until the next event is read.
//
// start and end are its byte positions in the log file. An event inside a compressed transaction has the positions of
// the whole payload event. end is 0 for an event that the server generated for this connection, and that is in no file.
type event struct {
	kind              byte
	seconds, serverID int64
	start, end        int64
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
		// A packet header is a 3-byte length and a sequence number. A packet of the maximum length is continued by the
		// next packet.
		m.left = int(binary.LittleEndian.Uint32(header)) & mysql.MaxPayloadLen
		m.more = m.left == mysql.MaxPayloadLen
		_, _ = m.in.Discard(4) // Peek has buffered them
	}
	n, err := m.in.Read(b[:min(len(b), m.left)])
	m.left -= n
	return n, closed(err)
}

// closed replaces the connection's io.EOF, which callers would mistake for the regular end of a message.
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
	end      int64 // the end position of the last event in the current file
	mariaDB  bool

	payload  event     // the compressed transaction that is being read
	inner    io.Reader // the payload's decompressed events; nil outside a compressed transaction
	unpacker *zstd.Decoder
}

// subscription holds the parameters of a replica's request for the binary log.
type subscription struct {
	mariaDB   bool
	serverID  uint32
	after     *gtidSet // the transactions to skip; if nil, the stream starts at the file and position of from
	from      offset
	heartbeat time.Duration
}

// startBinlog turns a session into a stream of events.
func startBinlog(c *conn, s subscription) (*binlog, error) {
	// The first event arrives before the format description, which specifies whether events have checksums. Declaring
	// NONE makes the server send that first event without a checksum.
	variables := fmt.Sprintf(
		"SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @master_heartbeat_period = %d, "+
			"@source_heartbeat_period = %[1]d", s.heartbeat)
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
	// From here on, read the socket directly instead of through the library's packet reader.
	return &binlog{message: message{in: bufio.NewReaderSize(c.client.Conn.Conn, 64<<10)}, mariaDB: s.mariaDB}, nil
}

// command returns the COM_BINLOG_DUMP or COM_BINLOG_DUMP_GTID packet that requests the events.
func (s subscription) command() ([]byte, error) {
	const sendAnnotations = 2 // without the ANNOTATE_ROWS events, MariaDB's stream has gaps
	le := binary.LittleEndian
	command := make([]byte, 4) // WritePacket fills in the header
	from := s.from
	switch {
	case s.after != nil && s.mariaDB: // startBinlog has put the position in @slave_connect_state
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
			"the server cannot resume at %s, beyond 4 GiB; set the offset to position 4 of the next file", from)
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

// next returns the next event. It never returns a compressed event, but the plain events that it contains.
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

// nextOuter reads the next event from the connection. Of a compressed transaction it reads only the header, and leaves
// the rest to openPayload.
func (b *binlog) nextOuter() (event, error) {
	// Discard the rest of the previous message. A compressed transaction leaves its checksum unread.
	if b.message.left > 0 || b.message.more {
		if _, err := io.Copy(io.Discard, &b.message); err != nil {
			return event{}, err
		}
	}

	// Each event is one message, which starts with a status byte. An error message continues with a 2-byte code, a '#',
	// a 5-byte SQL state and the text.
	b.message.more = true
	if err := b.read(&b.message, 0, 1); err != nil {
		return event{}, err
	}
	if status := b.buffer[0]; status != mysql.OK_HEADER {
		text, _ := io.ReadAll(io.LimitReader(&b.message, 4<<10)) // a partial text is enough to report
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
	// Since 11.4, MariaDB leaves out the positions within a transaction, so they are computed from the sizes. An event
	// without a timestamp is in no file, and takes up no position.
	if b.mariaDB && e.end == 0 && e.seconds != 0 && e.kind != eventFormat && b.end != 0 {
		e.end = (b.end + int64(size)) & math.MaxUint32
	}
	if e.end != 0 && e.kind != eventHeartbeat && e.kind != eventHeartbeatV2 {
		// The header's position has only 32 bits, but one large transaction can grow a file beyond 4 GiB. Take the high
		// bits from the previous event, and treat a large step backwards as a wraparound.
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
	case kind == eventFormat:
		// The format description names the checksum algorithm of the following events; 1 is CRC32. Its own checksum is
		// not verified, because the server changes its header after computing the checksum.
		b.checksum = b.buffer[n-1] == 1
	case !b.checksum:
		return b.buffer[headerBytes:], nil
	case crc32.ChecksumIEEE(b.buffer[:n]) != binary.LittleEndian.Uint32(b.buffer[n:]):
		return nil, errors.New("checksum mismatch: the event is corrupt")
	}
	return b.buffer[headerBytes:n], nil
}

// read reads from in into b.buffer[from:to], and sets the buffer's length to to.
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
	// A payload event is exempt from the limit, because it is never held in memory as a whole.
	if size < headerBytes || size > maxEventBytes && e.kind != eventPayload {
		return e, 0, fmt.Errorf("invalid event size %d: the limit is 1 GiB", size)
	}
	return e, size, nil
}

// openPayload reads the header fields of a compressed transaction, and sets b.inner to a reader of its events.
func (b *binlog) openPayload(e event) error {
	const (
		sizeField        = 1
		compressionField = 2
		zstdType         = 0
		noneType         = 255
	)
	// Each field is a type, a length and a value. The type 0 ends the list.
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

// buffer decodes the body of an event. A read past the end returns zeros and sets err, so a parser can read all its
// fields and check err once.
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

// sized reads a length of n bytes, and then returns that many bytes.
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

// varint reads an integer of MySQL's serialization format. The number of trailing 1 bits in the first byte is the
// number of bytes that follow.
func (b *buffer) varint() uint64 {
	first := b.uint(1)
	more := bits.TrailingZeros8(^uint8(first))
	if more == 8 {
		return b.uint(8)
	}
	return (first | b.uint(more)<<8) >> (more + 1)
}
