package restproxy

import (
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/text/rawjson"
)

const (
	// maxPollBytes limits the body of a response with more than one record.
	maxPollBytes = 8 << 20
	// pollWriteTimeout limits how long a client that does not read its response can block its instance.
	pollWriteTimeout = time.Minute
)

func (in *instance) getRecords(x *exchange) error {
	// A GET route also gets HEAD requests, whose records would count as delivered.
	if x.r.Method != http.MethodGet {
		x.w.Header().Set("Allow", http.MethodGet)
		return errorf(http.StatusMethodNotAllowed, "method not allowed; use GET")
	}
	// The same goes for an image on a page of another site, which a browser requests without a CORS preflight.
	if x.r.Header.Get("Sec-Fetch-Mode") == "no-cors" {
		return errorf(http.StatusForbidden, "a page must poll with CORS, or it cannot read the records")
	}
	// net/http notices a disconnection only once the body has been read, and some clients send {}.
	if _, err := x.readBody(); err != nil {
		return err
	}
	x.ticket.Release()
	mediaType, err := in.recordsType(x)
	if err != nil {
		return err
	}
	millis, err := x.pollParameter("timeout")
	if err != nil {
		return err
	}
	maxBytes, err := x.pollParameter("max_bytes")
	if err != nil {
		return err
	}
	wait := in.defaultWait
	if millis > 0 {
		wait = time.Duration(min(millis, in.maxWait.Milliseconds())) * time.Millisecond
	}
	if maxBytes <= 0 {
		maxBytes = math.MaxInt64
	}
	in.reclaimed.Store(false)
	return in.Poll(x.r.Context(), wait, &pollResponse{
		x:         x,
		mediaType: mediaType,
		decoder:   in.login.Load().decoder,
		maxBytes:  maxBytes,
		body:      []byte("["),
	})
}

// pollParameter returns an integer of the query, or 0 if it is absent.
func (x *exchange) pollParameter(name string) (int64, error) {
	text := x.r.URL.Query().Get(name)
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil && text != "" {
		return 0, errorf(http.StatusBadRequest, "invalid %s %.40q; use an integer", name, text)
	}
	return n, nil
}

// recordsType returns the Content-Type of records. It fails if the client accepts only other formats than the
// instance's. The three formats with schemas count as one, because a record's schema ID decides.
func (in *instance) recordsType(x *exchange) (string, error) {
	acceptsAny := false
	for accepted := range strings.SplitSeq(strings.Join(x.r.Header.Values("Accept"), ","), ",") {
		f, isFormat := formatOfType(accepted)
		if f == in.format || f.hasSchema() && in.format.hasSchema() {
			return f.mediaType(), nil
		}
		acceptsAny = acceptsAny || !isFormat
	}
	switch {
	case !acceptsAny:
		return "", errorf(codeConsumerFormat, "the consumer's format is %s; send Accept: %s, or create a consumer "+
			"with another format", in.format, in.format.mediaType())
	case x.mediaType == mediaJSON:
		return mediaJSON, nil
	}
	return in.format.mediaType(), nil
}

// A pollResponse is the JSON array of one poll.
type pollResponse struct {
	x         *exchange
	mediaType string
	decoder   *recordDecoder
	maxBytes  int64

	body    []byte // without the closing bracket
	records int
	size    int64 // as max_bytes counts it
}

// Add implements consumer.Response.
func (p *pollResponse) Add(r *kgo.Record) (_ bool, err error) {
	body := p.body
	if p.records > 0 {
		body = append(body, ',')
	}
	body = rawjson.AppendString(append(body, `{"topic":`...), r.Topic, rawjson.Go)
	if body, err = p.decoder.appendPart(append(body, `,"key":`...), r, decode.KeyPart); err != nil {
		return false, p.undecodable(r, decode.KeyPart, err)
	}
	if body, err = p.decoder.appendPart(append(body, `,"value":`...), r, decode.ValuePart); err != nil {
		return false, p.undecodable(r, decode.ValuePart, err)
	}
	body = strconv.AppendInt(append(body, `,"partition":`...), int64(r.Partition), 10)
	body = strconv.AppendInt(append(body, `,"offset":`...), r.Offset, 10)
	// Confluent's max_bytes counts keys and values, and Strimzi's the body.
	size := p.size + int64(len(r.Key)+len(r.Value))
	if p.x.proxy.cfg.Dialect == Strimzi {
		body = appendTimeAndHeaders(body, r)
		size = int64(len(body) + len("}]"))
	}
	if p.records > 0 && (size > p.maxBytes || len(body) > maxPollBytes) {
		return false, nil
	}
	p.body = append(body, '}')
	p.size = size
	p.records++
	return true, nil
}

func appendTimeAndHeaders(dst []byte, r *kgo.Record) []byte {
	dst = strconv.AppendInt(append(dst, `,"timestamp":`...), r.Timestamp.UnixMilli(), 10)
	if len(r.Headers) == 0 {
		return dst
	}
	dst = append(dst, `,"headers":[`...)
	for i, h := range r.Headers {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = rawjson.AppendString(append(dst, `{"key":`...), h.Key, rawjson.Go)
		if h.Value == nil {
			dst = append(dst, `,"value":null}`...)
			continue
		}
		dst = base64.StdEncoding.AppendEncode(append(dst, `,"value":"`...), h.Value)
		dst = append(dst, `"}`...)
	}
	return append(dst, ']')
}

// undecodable returns the error for a record. It suggests skipping the record only if the registry is not the cause.
func (p *pollResponse) undecodable(r *kgo.Record, part decode.Part, err error) error {
	cause := fmt.Sprintf("cannot decode the %s at topic %s, partition %d, offset %d as %s: %v",
		part, r.Topic, r.Partition, r.Offset, p.decoder.format, err)
	code := codeUndecodable
	switch status := restclient.Status(err); {
	case status == http.StatusForbidden || status == http.StatusUnauthorized:
		return errorf(codeDenied, "%s", cause)
	case decode.IsTemporary(err):
		return errorf(codeUnavailable, "%s; poll again", cause)
	case p.x.proxy.cfg.Dialect == Strimzi:
		code = http.StatusNotAcceptable
	}
	return errorf(code, "%s; to skip the record, POST offset %d to the instance's /positions, or read it with a "+
		"consumer of the format binary", cause, r.Offset+1)
}

// Send implements consumer.Response. It flushes, so that a broken connection fails the delivery.
func (p *pollResponse) Send() error {
	control := http.NewResponseController(p.x.w)
	_ = control.SetWriteDeadline(time.Now().Add(pollWriteTimeout)) // not every ResponseWriter has deadlines
	p.x.mediaType = p.mediaType
	p.x.w.Header().Set("Cache-Control", "no-store")
	if err := p.x.respondBytes(http.StatusOK, append(p.body, ']')); err != nil {
		return err
	}
	if err := control.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	p.x.proxy.instances.consumed.Add(float64(p.records))
	return nil
}
