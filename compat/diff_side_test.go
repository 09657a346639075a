package compat_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// A peerBroker is one of the two compared brokers, with the state that all runs share.
type peerBroker struct {
	*broker
	listeners map[string]string // name to address
	cluster   string
	ranges    map[string]map[kmsg.Key][2]int16 // versions that each listener accepts
}

// A side holds the state for one of the two compared brokers during one run of a test case: the
// connections to it, and the values collected from its responses.
type side struct {
	*peerBroker
	prefix string
	roles  *strings.Replacer
	ports  map[int64]string
	from   string // the client's source address; "" for any
	conns  map[string]net.Conn
	corr   int32

	ids      map[string][16]byte // topic IDs by topic name
	names    map[[16]byte]string
	pids     map[int64]int
	sessions map[int64]int
	vars     map[string]any
	last     *normalizedResponse
	meta     logPosition // read position in the metadata log, for the script's metalog step

	converted map[string]bool   // groups with consumer protocol records, in which any member may be the leader
	parked    map[string]parked // requests whose responses have not been read yet, by the name given in the script's later= option
}

// parked is a request that was sent on a separate connection, and whose response a later step
// reads.
type parked struct {
	side *side
	step diffStep
	req  kmsg.Request
	at   string
}

func newPeer(b *broker) (*peerBroker, error) {
	p := &peerBroker{broker: b, ranges: map[string]map[kmsg.Key][2]int16{}}
	text, err := os.ReadFile(b.Properties)
	if err != nil {
		return nil, err
	}
	quorum := regexp.MustCompile(`controller.quorum.(?:bootstrap.servers=|voters=1@)(\S+)`).FindSubmatch(text)
	p.listeners = map[string]string{"broker": b.Addr, "controller": string(quorum[1])}
	s := p.side("")
	defer s.close()
	for at := range p.listeners {
		resp := kmsg.NewPtrApiVersionsResponse()
		if err := s.roundTrip(
			at, 3, &kmsg.ApiVersionsRequest{ClientSoftwareName: "diff", ClientSoftwareVersion: "1"}, resp,
		); err != nil {
			return nil, err
		}
		p.ranges[at] = map[kmsg.Key][2]int16{}
		for _, k := range resp.ApiKeys {
			if k.ApiKey == int16(kmsg.Produce) {
				k.MinVersion = 3 // Produce is advertised from version 0 for old clients, but versions below 3 are rejected
			}
			p.ranges[at][kmsg.Key(k.ApiKey)] = [2]int16{k.MinVersion, k.MaxVersion}
		}
	}
	resp := kmsg.NewPtrDescribeClusterResponse()
	err = s.roundTrip("broker", 0, kmsg.NewPtrDescribeClusterRequest(), resp)
	p.cluster = resp.ClusterID
	return p, err
}

func (p *peerBroker) side(prefix string) *side {
	s := &side{
		peerBroker: p,
		prefix:     prefix,
		ports:      map[int64]string{},
		conns:      map[string]net.Conn{},
		ids:        map[string][16]byte{},
		names:      map[[16]byte]string{},
		pids:       map[int64]int{},
		sessions:   map[int64]int{},
		vars:       map[string]any{"cluster": p.cluster, "folder": p.Dir},
		converted:  map[string]bool{},
		parked:     map[string]parked{},
	}
	pairs := []string{p.Dir, "(folder)", prefix, "$"}
	if p.cluster != "" {
		pairs = append(pairs, p.cluster, "(cluster)")
	}
	for name, addr := range p.listeners {
		_, port, _ := net.SplitHostPort(addr)
		n, _ := strconv.ParseInt(port, 10, 64)
		s.ports[n] = name
		pairs = append(pairs, addr, "("+name+")")
	}
	if prefix == "" {
		pairs[2] = p.Dir
		pairs[3] = "(folder)"
	}
	s.roles = strings.NewReplacer(pairs...)
	return s
}

func (s *side) close() {
	for at := range s.conns {
		s.drop(at)
	}
	for _, p := range s.parked {
		p.side.close()
	}
}

func (s *side) drop(at string) {
	if c := s.conns[at]; c != nil {
		c.Close()
		delete(s.conns, at)
	}
}

var (
	errSilence = errors.New("no reply")
	errClosed  = errors.New("closed without a reply")
)

// exchange sends one request body and returns the response body, without headers.
func (s *side) exchange(
	at string, key kmsg.Key, version int16, flexible bool, body []byte, wait time.Duration,
) ([]byte, error) {
	s.corr++
	if err := s.send(at, key, version, flexible, body); err != nil {
		return nil, err
	}
	return s.receive(at, flexible && key != kmsg.ApiVersions, wait)
}

func (s *side) send(at string, key kmsg.Key, version int16, flexible bool, body []byte) error {
	c, err := s.dial(at)
	if err != nil {
		return err
	}
	frame := binary.BigEndian.AppendUint32(make([]byte, 4), uint32(key)<<16|uint32(uint16(version)))
	frame = binary.BigEndian.AppendUint32(frame, uint32(s.corr))
	frame = append(frame, 0, 4, 'd', 'i', 'f', 'f')
	if flexible {
		frame = append(frame, 0)
	}
	frame = append(frame, body...)
	be(frame, len(frame)-4)
	_, _ = c.Write(frame) // if the broker has closed the connection, the following read reports it
	return nil
}

func (s *side) dial(at string) (net.Conn, error) {
	if c := s.conns[at]; c != nil {
		return c, nil
	}
	d := net.Dialer{Timeout: 5 * time.Second}
	if s.from != "" {
		d.LocalAddr = &net.TCPAddr{IP: net.ParseIP(s.from)}
	}
	c, err := d.Dial("tcp", s.listeners[at])
	if err == nil {
		s.conns[at] = c
	}
	return c, err
}

func (s *side) receive(at string, tagged bool, wait time.Duration) ([]byte, error) {
	c := s.conns[at]
	if err := c.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return nil, err
	}
	head := make([]byte, 4)
	if _, err := io.ReadFull(c, head); err != nil {
		s.drop(at)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, errSilence
		}
		return nil, errClosed
	}
	body := make([]byte, u32(head))
	if _, err := io.ReadFull(c, body); err != nil {
		s.drop(at)
		return nil, fmt.Errorf("reply cut: %w", err)
	}
	if len(body) < 4 || int32(u32(body)) != s.corr {
		s.drop(at)
		return nil, fmt.Errorf("reply to another request: %x", body[:min(len(body), 16)])
	}
	body = body[4:]
	if tagged {
		if len(body) == 0 || body[0] != 0 {
			return nil, errors.New("reply header with tags")
		}
		body = body[1:]
	}
	return body, nil
}

// roundTrip sends a request and decodes the response. It returns an error if either fails.
func (s *side) roundTrip(at string, version int16, req kmsg.Request, resp kmsg.Response) error {
	req.SetVersion(version)
	resp.SetVersion(version)
	body, err := s.exchange(at, kmsg.Key(req.Key()), version, req.IsFlexible(), req.AppendTo(nil), 20*time.Second)
	if err != nil {
		return err
	}
	return resp.ReadFrom(body)
}

// playCase runs the steps of a case and returns the response to each request.
func (s *side) playCase(c *diffCase, version int16, listener string) (answers []*normalizedResponse, err error) {
	defer s.close()
	var until [2]string
	if slices.ContainsFunc(c.steps, func(s diffStep) bool { return s.verb == "metalog" }) {
		if err := s.startMetaLog(); err != nil {
			return nil, err
		}
	}
	for _, step := range c.steps {
		if err := s.verb(step, &until); err != nil {
			return answers, fmt.Errorf("line %d: %w", step.line, err)
		}
		if step.verb != "" && step.answers() {
			a, err := s.records(step)
			if err != nil {
				return answers, fmt.Errorf("line %d: %w", step.line, err)
			}
			answers = append(answers, a)
		}
		if step.verb != "" {
			continue
		}
		at := "broker"
		if step.swept {
			at = listener
		}
		if step.at != "" {
			at = step.at
		}
		v := int16(step.version)
		switch {
		case step.swept:
			v = version
		case step.version == -1:
			v = s.ranges[at][step.api][1]
		}
		err := wait.Poll(context.Background(), setupTimeout, func() error {
			a, err := s.request(step, v, at)
			if err != nil {
				return wait.Stop(err)
			}
			if a == nil {
				return nil // a later step reads the response to this request
			}
			s.last = a
			if len(step.options) == 0 { // the request was sent unmodified
				s.last.to = requestKind{step.api, v, at}
			}
			if until[0] != "" && first(s.last.text[until[0]]) != until[1] {
				return fmt.Errorf("until %s=%s: never so, the reply has %q", until[0], until[1], s.last.text)
			}
			return nil
		})
		if err != nil {
			return answers, fmt.Errorf("line %d: %w", step.line, err)
		}
		until = [2]string{}
		if step.answers() {
			answers = append(answers, s.last)
		}
	}
	return answers, nil
}

// records runs a script step that reads existing data: either log records or the response to an
// earlier request.
func (s *side) records(step diffStep) (*normalizedResponse, error) {
	switch step.verb {
	case "metalog":
		return s.metaLog()
	case "txnlog":
		return s.txnLog(s.expand(step.args[0].text), step.args[1].text)
	case "sharelog":
		return s.shareLog(s.expand(step.args[0].text), s.expand(step.args[1].text))
	case "reply":
		return s.reply(s.expand(step.args[0].text))
	}
	return s.log(s.expand(step.args[0].text))
}

// first returns the first word of text. For an error, that is its code without its name.
func first(text string) string {
	word, _, _ := strings.Cut(text, " ")
	return word
}

// verb runs a script step that is a command, such as topic or let, rather than a request.
func (s *side) verb(step diffStep, until *[2]string) error {
	switch step.verb {
	case "topic":
		return s.topic(step.args)
	case "put":
		return s.put(step.args)
	case "close":
		s.close()
	case "coordinator":
		return s.coordinator(s.expand(step.args[0].text))
	case "epoch":
		resp := kmsg.NewPtrDescribeQuorumResponse()
		if err := s.roundTrip("controller", 0, describeQuorum(), resp); err != nil {
			return err
		}
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Partitions[0].ErrorCode != 0 {
			return fmt.Errorf("epoch: want the quorum's, got %+v", resp)
		}
		s.vars["epoch"] = resp.Topics[0].Partitions[0].LeaderEpoch
	case "until":
		at := strings.LastIndexByte(step.args[0].text, '=') // paths can contain '=' too
		if at < 0 {
			return errors.New("until: want Path=value")
		}
		*until = [2]string{step.args[0].text[:at], step.args[0].text[at+1:]}
	case "let":
		if s.last == nil {
			return errors.New("let: there is no reply before")
		}
		v, ok := s.last.value[step.args[1].text]
		if !ok {
			return fmt.Errorf("let: the reply has no %s but %q", step.args[1].text, s.last.paths)
		}
		s.vars[step.args[0].text] = v
	}
	return nil
}

// request sends a request of a case and returns the normalized result.
func (s *side) request(step diffStep, version int16, at string) (*normalizedResponse, error) {
	req := kmsg.RequestForKey(int16(step.api))
	defaults(reflect.ValueOf(req))
	req.SetVersion(version)
	if err := s.fill(reflect.ValueOf(req).Elem(), step.fields); err != nil {
		return nil, err
	}
	body := req.AppendTo(nil)
	if raw, ok := step.options["raw"]; ok {
		body = unhex(raw)
	}
	body = append(body, unhex(step.options["extra"])...)
	if n, err := strconv.Atoi(step.options["cut"]); err == nil {
		body = body[:max(0, len(body)-n)]
	}
	if frame, ok := step.options["frame"]; ok {
		return s.frame(at, unhex(frame))
	}
	key := step.api
	if n, err := strconv.Atoi(step.options["key"]); err == nil {
		key = kmsg.Key(n)
	}
	wait := 10 * time.Second
	if d, err := time.ParseDuration(step.options["wait"]); err == nil {
		wait = d
	}
	if p, ok := req.(*kmsg.ProduceRequest); ok && p.Acks == 0 {
		return s.withoutReply(at, version, req.IsFlexible(), body)
	}
	if name := step.options["later"]; name != "" {
		p := parked{s.side(s.prefix), step, req, at}
		p.side.from = s.from
		p.side.corr = 1
		s.parked[name] = p
		return nil, p.side.send(at, key, version, req.IsFlexible(), body)
	}
	reply, err := s.exchange(at, key, version, req.IsFlexible(), body, wait)
	if err != nil {
		return outcome(err.Error()), nil
	}
	a := s.decode(req, reply)
	return a, s.settle(step.api)
}

// decode decodes and normalizes the response to req.
func (s *side) decode(req kmsg.Request, reply []byte) *normalizedResponse {
	resp := req.ResponseKind()
	version := req.GetVersion()
	resp.SetVersion(version)
	if kmsg.Key(req.Key()) == kmsg.ApiVersions && (version < 0 || version > 5) {
		resp.SetVersion(0) // a broker responds to an unsupported ApiVersions version in version 0
	}
	if err := resp.ReadFrom(reply); err != nil {
		return outcome(fmt.Sprintf("cannot be decoded: %v", err))
	}
	return s.describe(resp, reply)
}

// reply reads the response to a request that an earlier step sent with the later= option.
func (s *side) reply(name string) (*normalizedResponse, error) {
	p, ok := s.parked[name]
	if !ok {
		return nil, fmt.Errorf("no request has later=%s", name)
	}
	defer p.side.close()
	reply, err := p.side.receive(p.at, p.req.IsFlexible(), 20*time.Second)
	if err != nil {
		return outcome(err.Error()), nil
	}
	s.last = s.decode(p.req, reply)
	s.last.to = requestKind{p.step.api, p.req.GetVersion(), p.at}
	return s.last, nil
}

// frame sends raw bytes as a request frame and returns how the broker reacted.
func (s *side) frame(at string, b []byte) (*normalizedResponse, error) {
	c, err := s.dial(at)
	if err != nil {
		return nil, err
	}
	_, _ = c.Write(b)
	s.corr = 7 // the correlation ID of frames that should get a response
	if _, err := s.receive(at, false, 10*time.Second); err != nil {
		return outcome(err.Error()), nil
	}
	return outcome("a reply"), nil // the length differs between brokers, so it is not compared
}

func unhex(text string) []byte {
	b := make([]byte, len(text)/2)
	for i := range b {
		n, _ := strconv.ParseUint(text[2*i:2*i+2], 16, 8)
		b[i] = byte(n)
	}
	return b
}

// withoutReply sends a Produce request with acks=0, then another request to check whether the
// connection is still open.
func (s *side) withoutReply(at string, version int16, flexible bool, body []byte) (*normalizedResponse, error) {
	s.corr++
	if err := s.send(at, kmsg.Produce, version, flexible, body); err != nil {
		return nil, err
	}
	if _, err := s.exchange(at, kmsg.ApiVersions, 0, false, nil, 10*time.Second); err != nil {
		return outcome(err.Error()), nil
	}
	return outcome("no reply, connection open"), nil
}
