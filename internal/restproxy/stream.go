package restproxy

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"ottla.dev/ottla/internal/sys/intake"
	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/text/rawjson"
)

const (
	streamBuffer  = 64 << 10
	streamRecords = 500 // that are written together, at most
	// streamIdleTime is how long a stream may go without a record.
	streamIdleTime = 5 * time.Minute
	// transferTime is how long the client has to finish a record, or to read results.
	transferTime = time.Minute
)

// A stream is a v3 produce request: any number of JSON objects, each of which gets one line of the response.
//
// The stream writes the records that have arrived, and sends their results, before it reads on. So it holds at most one
// large record and one buffer, and a client can wait for each result.
type stream struct {
	*exchange
	control *http.ResponseController
	input   *bufio.Reader
	random  int  // see write
	ended   bool // the body has been read to its end

	records []record
	results []v3Result // parallel to records
	size    int        // of the records
}

func produceV3(x *exchange) error {
	body, err := x.bodyReader()
	if err != nil {
		return err
	}
	size := streamBuffer
	if x.r.ContentLength > 0 && x.r.ContentLength < streamBuffer/16 { // most requests are one small record
		size /= 16
	}
	s := &stream{
		exchange: x,
		control:  http.NewResponseController(x.w),
		input:    bufio.NewReaderSize(body, size),
		random:   randomIndex(),
	}
	_ = s.control.EnableFullDuplex() // only a writer without a connection lacks this and the deadlines
	defer s.interruptAtEnd(x.proxy.running)()
	if s.isOpenEnded() {
		listener.AnswerEarly(x.w, x.r) // a connection is unusable after an interrupted read
		defer s.interruptAtEnd(x.r.Context())()
	}
	// A streaming client may wait for the headers before it sends a record, unless it waits for 100 Continue.
	if s.isOpenEnded() && x.r.Header.Get("Expect") == "" {
		if err := s.send(http.StatusOK, nil); err != nil {
			return err
		}
	}
	return s.run()
}

// isOpenEnded reports whether the client may keep the body open, and must then be told when its login ends.
func (s *stream) isOpenEnded() bool { return s.r.ContentLength < 0 }

// interruptAtEnd ends the wait for a record when ctx ends. The handler must call stop before it returns.
func (s *stream) interruptAtEnd(ctx context.Context) (stop func()) {
	interrupted := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		s.limitReading(0)
		close(interrupted)
	})
	return func() {
		if !cancel() {
			<-interrupted // the controller is invalid once the handler has returned
		}
	}
}

func (s *stream) limitReading(d time.Duration) {
	_ = s.control.SetReadDeadline(time.Now().Add(d))
	if s.proxy.running.Err() != nil || s.isOpenEnded() && s.loginEnd() != nil {
		_ = s.control.SetReadDeadline(time.Now())
	}
}

func (s *stream) run() error {
	for first := true; !s.ended; first = false {
		text, err := s.awaitObject()
		if s.ended && first {
			err = errorf(codeNoBody, `the request has no records; send {"value":{"type":"JSON","data":...}}`)
		}
		if err != nil {
			return s.abort(err)
		}
		for ; text != nil; text = s.bufferedObject() {
			s.add(text)
		}
		if first && s.r.ContentLength > 0 {
			_ = s.skipSpace() // finds out whether the body ends here; the next read repeats an error
		}
		if err := s.flush(); err != nil {
			return err
		}
	}
	return nil
}

// skipSpace waits for the start of the next object, or for the end of the body.
func (s *stream) skipSpace() error {
	for {
		c, _, err := s.input.ReadRune()
		switch {
		case errors.Is(err, io.EOF):
			s.ended = true
			return nil
		case err != nil:
			return err
		case c != ' ' && c != '\n' && c != '\r' && c != '\t' && c != '\ufeff':
			return s.input.UnreadRune()
		}
	}
}

// awaitObject returns the next object, or nil at the end of the body.
func (s *stream) awaitObject() ([]byte, error) {
	s.limitReading(streamIdleTime)
	if err := s.skipSpace(); err != nil || s.ended {
		return nil, err
	}
	if buffered(s.input)[0] != '{' {
		return nil, errorf(http.StatusBadRequest, "expected a JSON object; send records one after another, without "+
			"an array or commas")
	}
	s.limitReading(transferTime)
	return s.ticket.Read(&objectReader{input: s.input}, -1)
}

// bufferedObject returns the next object if it has arrived and can join the current write, and otherwise nil.
func (s *stream) bufferedObject() []byte {
	data := buffered(s.input)
	start := rawjson.SkipSpace(rawjson.View(data), 0)
	if len(s.records) >= streamRecords || s.size > 2*streamBuffer || start == len(data) || data[start] != '{' {
		return nil
	}
	end := rawjson.SkipValue(rawjson.View(data), start, false)
	if end < 0 || int64(end-start) > s.proxy.cfg.MaxRequestBytes {
		return nil
	}
	_, _ = s.input.Discard(end) // cannot fail for buffered bytes
	return bytes.Clone(data[start:end])
}

func (s *stream) add(text []byte) {
	// As in Confluent's proxy, the cluster ID is not checked, so a client keeps its URL after a migration.
	result := v3Result{Code: http.StatusOK, Cluster: s.r.PathValue("cluster"), Topic: s.r.PathValue("topic")}
	r, err := encodeV3(s.exchange, text, &result)
	if err != nil {
		r.err = errorOf(err)
	}
	s.records = append(s.records, r)
	s.results = append(s.results, result)
	s.size += max(len(text), len(r.key)+len(r.value)) + len(result.Cluster)
}

// flush writes the records that have been read, and sends their results.
func (s *stream) flush() error {
	if len(s.records) == 0 {
		return nil
	}
	client, err := s.client()
	if err != nil {
		return errors.Join(err, s.abort(err))
	}
	ctx, cancel := s.deadline()
	defer cancel()
	w := write{client: client, topic: s.r.PathValue("topic"), records: s.records, random: s.random, independent: true}
	w.run(ctx, s.proxy.metrics)

	var lines []byte
	for i, r := range s.records {
		if r.err != nil {
			lines = appendV3Error(lines, r.err)
			continue
		}
		result := &s.results[i]
		result.Partition = r.partition
		result.Offset = r.offset
		result.Timestamp = time.UnixMilli(r.timestamp).UTC()
		line, err := json.Marshal(result)
		if err != nil {
			return err
		}
		lines = append(append(lines, line...), "\r\n"...)
	}
	// A request of a single record has that record's status, for clients that do not read the body.
	status := http.StatusOK
	if s.ended && len(s.records) == 1 && s.records[0].err != nil {
		status = s.records[0].err.status()
	}
	s.records = nil
	s.results = nil
	s.size = 0
	s.release() // an idle stream holds no memory budget and no client
	return s.send(status, lines)
}

// abort ends the stream with an error after which the next record cannot be found.
func (s *stream) abort(err error) error {
	if s.proxy.running.Err() != nil {
		err = errorf(http.StatusServiceUnavailable, "the REST proxy is stopping")
	} else if ended := s.loginEnd(); ended != nil {
		err = ended
	} else if !errors.As(err, new(*Error)) {
		err = errorf(intake.StatusOf(err), "cannot read the next record: %v", err)
	}
	failure := errorOf(err)
	err = s.send(failure.status(), appendV3Error(nil, failure))
	if !s.ended { // closing a connection with unread data would reset it before the client has read the error
		s.limitDraining()
		_, _ = io.Copy(io.Discard, s.r.Body)
	}
	return err
}

// limitDraining gives the client a second to stop sending, unless the proxy is stopping.
func (s *stream) limitDraining() {
	_ = s.control.SetReadDeadline(time.Now().Add(time.Second))
	if s.proxy.running.Err() != nil {
		s.limitReading(0)
	}
}

// send uses the status only if the response has not started.
func (s *stream) send(status int, lines []byte) error {
	_ = s.control.SetWriteDeadline(time.Now().Add(transferTime))
	if s.status == 0 {
		if s.ended {
			return s.respondBytes(status, lines)
		}
		if s.r.ProtoMajor == 1 { // the rest of an aborted stream must not be read as the next request
			s.w.Header().Set("Connection", "close")
		}
		s.startResponse(status)
	}
	if _, err := s.w.Write(lines); err != nil {
		return err
	}
	if err := s.control.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	// The next write follows the wait for a record and for the brokers, and HTTP/2 cannot extend a missed deadline.
	_ = s.control.SetWriteDeadline(time.Now().Add(2*streamIdleTime + s.proxy.cfg.RequestTimeout))
	return nil
}

func appendV3Error(dst []byte, e *Error) []byte {
	if e.status() == http.StatusUnprocessableEntity { // Confluent's v3 has no subcodes of this status
		e = &Error{e.status(), e.Message}
	}
	return append(appendErrorMembers(append(dst, '{'), e, "message"), "}\r\n"...)
}

func buffered(r *bufio.Reader) []byte {
	data, _ := r.Peek(r.Buffered())
	return data
}

// An objectReader reads up to the brace that closes a JSON object, and never waits for a byte after it.
type objectReader struct {
	input             *bufio.Reader
	depth             int
	inString, escaped bool
}

func (o *objectReader) Read(dst []byte) (int, error) {
	if _, err := o.input.Peek(1); err != nil {
		return 0, err // at the end of the body, the parser reports the incomplete object
	}
	n := copy(dst, buffered(o.input))
	for i, c := range dst[:n] {
		switch {
		case o.escaped:
			o.escaped = false
		case c == '"':
			o.inString = !o.inString
		case o.inString:
			o.escaped = c == '\\'
		case c == '{':
			o.depth++
		case c == '}':
			o.depth--
			if o.depth == 0 {
				n, _ = o.input.Discard(i + 1)
				return n, io.EOF
			}
		}
	}
	return o.input.Discard(n)
}
