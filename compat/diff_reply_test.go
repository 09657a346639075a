package compat_test

import (
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A normalizedResponse is a response flattened to paths and values, so that brokers with the same
// behavior produce equal ones: IDs become names or ordinals, addresses become roles, and the
// current time becomes "now". Array elements are keyed by their identifying field, so their order
// is ignored, except for the APIs in orderedAPIs.
type normalizedResponse struct {
	to    requestKind
	paths []string
	text  map[string]string
	value map[string]any // original field values, which a script's let step can read
}

// requestKind is the API, version and listener of a request. It is zero for results that do not
// come from a request.
type requestKind struct {
	api     kmsg.Key
	version int16
	at      string
}

// verdict classifies a response as a success or a failure. A failure is an error code in any field,
// or a missing response.
func (a *normalizedResponse) verdict() verdict {
	if text := a.text["(outcome)"]; text != "" && !strings.HasPrefix(text, "no reply, ") {
		return bad
	}
	for _, p := range a.paths {
		if strings.HasSuffix(p, "ErrorCode") && a.text[p] != "0" {
			return bad
		}
	}
	return good
}

type verdict int8

const (
	good verdict = 1 << iota
	bad
)

func newResponse() *normalizedResponse {
	return &normalizedResponse{text: map[string]string{}, value: map[string]any{}}
}

func (a *normalizedResponse) add(path, text string, value any) {
	for n := 2; ; n++ {
		if _, taken := a.text[path]; !taken {
			break
		}
		path, _, _ = strings.Cut(path, "~")
		path = fmt.Sprintf("%s~%d", path, n)
	}
	a.paths = append(a.paths, path)
	a.text[path] = text
	a.value[path] = value
}

// outcome returns a normalizedResponse that describes what happened to a request that got no
// response.
func outcome(text string) *normalizedResponse {
	a := newResponse()
	a.add("(outcome)", text, text)
	return a
}

// orderedAPIs lists the APIs whose responses have topics in a defined order, which is either fixed
// by the API or the order of the request.
var orderedAPIs = map[kmsg.Key]bool{kmsg.Fetch: true, kmsg.DescribeTopicPartitions: true}

// describe converts a response to a normalizedResponse, so that it can be compared between brokers.
func (s *side) describe(resp kmsg.Response, body []byte) *normalizedResponse {
	s.learn(reflect.ValueOf(resp).Elem())
	if r, ok := resp.(*kmsg.InitProducerIDResponse); ok && r.ErrorCode == 0 {
		ordinal(s.pids, r.ProducerID)
	}
	a := newResponse()
	again := resp.AppendTo(nil)
	if len(again) == len(body) {
		a.add("(bytes)", "canonical", nil)
	} else {
		a.add("(bytes)", fmt.Sprintf("%+d against the shortest form", len(body)-len(again)), nil)
	}
	s.maskVolatile(resp)
	s.walk(a, "", reflect.ValueOf(resp).Elem())
	topics := reflect.ValueOf(resp).Elem().FieldByName("Topics")
	if topics.IsValid() && orderedAPIs[kmsg.Key(resp.Key())] {
		var order []string
		for i := range topics.Len() {
			if key, ok := s.key(topics.Index(i)); ok {
				order = append(order, key)
			}
		}
		a.add("Topics(order)", strings.Join(order, " "), nil)
	}
	return a
}

// maskVolatile replaces response values that change independently of this test run: end offsets and
// epochs of the metadata log (which become 1 if they are known), the IDs of its log directories,
// the state of other runs' transactions, and the order of unordered lists.
func (s *side) maskVolatile(resp kmsg.Response) {
	known := func(n *int64) { *n = min(*n, 1) }
	term := func(n *int32) { *n = min(*n, 1) }
	switch r := resp.(type) {
	case *kmsg.DescribeQuorumResponse:
		for _, t := range r.Topics {
			for i := range t.Partitions {
				known(&t.Partitions[i].HighWatermark)
				term(&t.Partitions[i].LeaderEpoch)
				for v := range t.Partitions[i].CurrentVoters {
					voter := &t.Partitions[i].CurrentVoters[v]
					known(&voter.LogEndOffset)
					if voter.ReplicaDirectoryID != [16]byte{} {
						voter.ReplicaDirectoryID = [16]byte{1}
					}
				}
			}
		}
	case *kmsg.DescribeTransactionsResponse: // Kafka returns these in hash map order, so they are sorted before the comparison
		for i := range r.TransactionStates {
			state := &r.TransactionStates[i]
			for _, t := range state.Topics {
				slices.Sort(t.Partitions)
			}
			if state.ErrorCode == 0 && s.pids[state.ProducerID] == 0 { // another run started the transaction
				state.ProducerID = math.MaxInt64
				state.ProducerEpoch = 0
				state.TimeoutMillis = 0
			}
		}
	case *kmsg.FetchResponse:
		for _, t := range r.Topics {
			for i := range t.Partitions {
				if t.TopicID == [16]byte{15: 1} {
					known(&t.Partitions[i].HighWatermark)
					known(&t.Partitions[i].DivergingEpoch.EndOffset)
					term(&t.Partitions[i].DivergingEpoch.Epoch)
					term(&t.Partitions[i].CurrentLeader.LeaderEpoch)
				}
			}
		}
	case *kmsg.UpdateRaftVoterResponse:
		term(&r.CurrentLeader.LeaderEpoch)
	}
}

// learn records the topic IDs in a response.
func (s *side) learn(v reflect.Value) {
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			if v.Index(i).Kind() == reflect.Struct {
				s.learn(v.Index(i))
			}
		}
	case reflect.Struct:
		if id := v.FieldByName("TopicID"); id.IsValid() && !id.IsZero() {
			if name := stringField(v, "Topic"); name != "" {
				s.ids[name] = id.Interface().([16]byte)
				s.names[s.ids[name]] = s.roles.Replace(name)
			}
		}
		for i := range v.NumField() {
			if f := v.Field(i); f.Kind() == reflect.Slice {
				s.learn(f)
			}
		}
	}
}

// ordinal numbers IDs in order of first appearance.
func ordinal(m map[int64]int, id int64) int {
	if m[id] == 0 {
		m[id] = len(m) + 1
	}
	return m[id]
}

func stringField(v reflect.Value, name string) string {
	f := v.FieldByName(name)
	if f.IsValid() && f.Kind() == reflect.Pointer && !f.IsNil() {
		f = f.Elem()
	}
	if !f.IsValid() || f.Kind() != reflect.String {
		return ""
	}
	return f.String()
}

// generatedMemberID matches the member IDs that brokers generate: a name followed by a UUID, or a
// base64 UUID.
var generatedMemberID = regexp.MustCompile(
	`^(.*-[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}|[A-Za-z0-9_-]{22})$`)

// otherRunsOnly marks a list in a response whose elements all belong to other test runs. It
// compares equal to an empty list.
const otherRunsOnly = "only others'"

var otherRunName = regexp.MustCompile(`^d\d+x-`)

// key returns the identifier of an array element. ok is false for topics of other runs.
func (s *side) key(v reflect.Value) (key string, ok bool) {
	if entity := v.FieldByName("Entity"); entity.IsValid() {
		return s.entity(entity), true
	}
	if v.NumField() == 3 && v.FieldByName("Type").IsValid() && v.FieldByName("Name").IsValid() { // a resource or a quota entity, identified by its type and name
		name := stringField(v, "Name")
		return fmt.Sprint(v.FieldByName("Type").Interface(), "=",
			s.roles.Replace(name)), !otherRunName.MatchString(s.roles.Replace(name))
	}
	if principal := v.FieldByName("Principal"); principal.IsValid() && v.FieldByName("PermissionType").IsValid() { // an ACL
		return fmt.Sprint(principal, " ", v.FieldByName("Host"), " ", v.FieldByName("Operation").Interface(), " ",
			v.FieldByName("PermissionType").Interface()), true
	}
	for _, name := range []string{
		"Topic", "ResourceName", "Name", "TopicID", "ApiKey", "Partition", "NodeID", "MemberID", "Group", "Key",
		"TransactionalID",
	} {
		f := v.FieldByName(name)
		if !f.IsValid() || f.Kind() == reflect.Pointer && f.IsNil() {
			continue
		}
		if f.Kind() == reflect.Pointer {
			f = f.Elem()
		}
		if f.Kind() == reflect.String && f.Len() == 0 && name == "Topic" {
			if id := v.FieldByName("TopicID"); id.IsValid() && !id.IsZero() {
				continue
			}
			return `""`, true
		}
		key = s.scalar(name, f)
		if name == "ApiKey" {
			key = kmsg.Key(f.Int()).Name()
		}
		if otherRunName.MatchString(key) {
			return "", false
		}
		return key, true
	}
	return "", true
}

// entity formats a client quota entity, with its components in order.
func (s *side) entity(parts reflect.Value) string {
	var names []string
	for i := range parts.Len() {
		name, _ := s.key(parts.Index(i))
		names = append(names, name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (s *side) walk(a *normalizedResponse, path string, v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			name := v.Type().Field(i).Name
			switch {
			case name == "Version" && path == "":
			case name == "UnknownTags":
				if tags := v.Field(i).Interface().(kmsg.Tags); tags.Len() > 0 {
					a.add(join(path, name), fmt.Sprint(tags.Len()), nil)
				}
			case (name == "RecordBatches" ||
				name == "Records" && v.Type() == reflect.TypeFor[kmsg.ShareFetchResponseTopicPartition]()) &&
				v.Field(i).Len() > 0:
				s.walkBatches(a, join(path, name), v.Field(i).Bytes())
			default:
				s.walk(a, join(path, name), v.Field(i))
			}
		}
		return
	case reflect.Pointer:
		if v.IsNil() {
			a.add(path, "null", nil)
			return
		}
		if v.Elem().Kind() == reflect.Struct {
			s.walk(a, path, v.Elem())
			return
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() != reflect.Struct {
			break
		}
		if v.IsNil() {
			a.add(path, "null", nil)
		} else if v.Len() == 0 {
			a.add(path, "[]", nil)
		}
		own := 0
		for i := range v.Len() {
			key, ok := s.key(v.Index(i))
			if !ok {
				continue
			}
			own++
			if key == "" {
				key = strconv.Itoa(i)
			}
			at := path + "[" + key + "]"
			for n := 2; a.text[at] != ""; n++ {
				at = fmt.Sprintf("%s[%s#%d]", path, key, n)
			}
			a.add(at, "present", nil)
			s.walk(a, at, v.Index(i))
		}
		if own == 0 && v.Len() > 0 {
			a.add(path, otherRunsOnly, nil)
		}
		return
	}
	a.add(path, s.scalar(path[strings.LastIndexByte(path, '.')+1:], v), v.Interface())
}

func join(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// scalar formats a scalar value. The field name determines how it is normalized.
func (s *side) scalar(name string, v reflect.Value) string {
	if v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	switch name {
	case "ErrorMessage", "Documentation": // the wording of these fields may differ between brokers
		if v.Len() == 0 {
			return "empty"
		}
		return "some"
	case "ErrorCode":
		if err, ok := kerr.ErrorForCode(int16(v.Int())).(*kerr.Error); ok && err != nil {
			return fmt.Sprintf("%d %s", err.Code, err.Message)
		}
		return "0"
	case "Port":
		port := int64(0)
		if v.CanUint() {
			port = int64(v.Uint())
		} else {
			port = v.Int()
		}
		if role := s.ports[port]; role != "" {
			return role
		}
	case "TotalBytes": // the disk size varies between machines, so a recording must not contain the number
		var disk syscall.Statfs_t
		if syscall.Statfs(s.Dir, &disk) == nil && v.Int() == int64(disk.Blocks)*int64(disk.Bsize) {
			return "the size of the disk"
		}
	case "SessionID":
		if v.Int() != 0 {
			return "session " + strconv.Itoa(ordinal(s.sessions, v.Int()))
		}
	case "FinalizedFeaturesEpoch", "BrokerEpoch", "ProducerIDStart": // these values depend on metadata offsets or on earlier allocations
		return fmt.Sprint("set ", v.Int() >= 0)
	case "ProducerID":
		if n := s.pids[v.Int()]; n != 0 {
			return fmt.Sprintf("producer %d", n)
		}
	}
	switch v.Kind() {
	case reflect.String:
		text := v.String()
		if name == "MemberID" || name == "LeaderID" {
			text = s.normalizeText(text)
			if generatedMemberID.MatchString(text) {
				return "(an id that the broker made)"
			}
		}
		return s.roles.Replace(text)
	case reflect.Array:
		id := v.Interface().([16]byte)
		if name := s.names[id]; name != "" {
			return name
		}
		return hex.EncodeToString(id[:])
	case reflect.Int64:
		if d := time.Since(time.UnixMilli(v.Int())); d.Abs() < 10*time.Minute {
			return "now"
		}
	case reflect.Slice:
		if v.IsNil() {
			return "null"
		}
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return fmt.Sprintf("%q", v.Bytes())
		}
	}
	return fmt.Sprint(v.Interface())
}

// walkBatches decodes fetched records.
func (s *side) walkBatches(a *normalizedResponse, path string, b []byte) {
	for i := 0; len(b) > 0; i++ {
		at := fmt.Sprintf("%s[%d]", path, i)
		if len(b) < 61 || len(b) < 12+u32(b[8:]) {
			a.add(at, fmt.Sprintf("%d bytes of a batch that is cut", len(b)), nil)
			return
		}
		var batch kmsg.RecordBatch
		n := 12 + u32(b[8:])
		a.add(at, "present", nil)
		if err := batch.ReadFrom(b[:n]); err != nil {
			a.add(at+".Magic", err.Error(), nil)
			return
		}
		s.walkBatch(a, at, &batch, b[:n])
		b = b[n:]
	}
}

func u32(b []byte) int { return int(b[0])<<24 | int(b[1])<<16 | int(b[2])<<8 | int(b[3]) }

// deleteHorizon is the batch attribute which indicates that the first timestamp holds the time at
// which compaction may drop the batch's tombstones or transaction marker.
const deleteHorizon = 1 << 6

func (s *side) walkBatch(a *normalizedResponse, at string, batch *kmsg.RecordBatch, raw []byte) {
	crc := "right"
	if int32(crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli))) != batch.CRC {
		crc = "wrong"
	}
	records := batch.Records
	codec := batch.Attributes & 7
	if codec != 0 {
		var err error
		if records, err = kgo.DefaultDecompressor().Decompress(records, kgo.CompressionCodecType(codec)); err != nil {
			a.add(at+".Records", err.Error(), nil)
		}
	} else {
		a.add(at+".Length", fmt.Sprint(batch.Length), nil)
	}
	batch.CRC = 0
	batch.Length = 0
	batch.Records = nil
	a.add(at+".CRC", crc, nil)
	v := reflect.ValueOf(batch).Elem()
	for i := range v.NumField() {
		switch name := v.Type().Field(i).Name; name {
		case "CRC", "Length", "Records":
		default:
			s.walk(a, at+"."+name, v.Field(i))
		}
	}
	for i := 0; len(records) > 0; i++ {
		var r kmsg.Record
		if err := r.ReadFrom(records); err != nil {
			a.add(fmt.Sprintf("%s.Records[%d]", at, i), err.Error(), nil)
			return
		}
		n := len(r.AppendTo(nil))
		when := fmt.Sprintf("+%d", r.TimestampDelta64)
		if batch.Attributes&deleteHorizon != 0 && time.UnixMilli(batch.FirstTimestamp).Year() > 2000 { // an older timestamp means that the test case set the attribute, not compaction
			when = s.scalar("", reflect.ValueOf(batch.FirstTimestamp+r.TimestampDelta64))
		}
		a.add(
			fmt.Sprintf("%s.Records[%d]", at, i),
			fmt.Sprintf("time %s offset +%d attributes %d key %s value %s headers %q",
				when, r.OffsetDelta, r.Attributes, short(r.Key), short(r.Value), r.Headers),
			nil,
		)
		records = records[n:]
	}
}

func short(b []byte) string {
	switch {
	case b == nil:
		return "null"
	case len(b) > 40:
		return fmt.Sprintf("%q… (%d bytes)", b[:40], len(b))
	}
	return fmt.Sprintf("%q", b)
}
