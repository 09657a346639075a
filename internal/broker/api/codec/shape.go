package codec

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// kmsg's decoders trust the counts in a request. A body of a few bytes that declares four billion tagged fields makes
// them loop for minutes, and an array of tiny elements decodes into structs of many times its size. So before kmsg sees
// a body, Shape.Check skips through it along the layout of its API. It rejects a body that Kafka would reject as
// malformed, and estimates the memory that decoding will take.

// shapes describes the wire layout of each request body, in just enough detail to skip over its
// fields. Each API has one string, a list of fields. A field is a type, optionally followed by the
// versions that have it: `type:from` or `type:from-to`. A `?` after the type makes it nullable, and
// `?from` or `?from-to` limits that to some versions.
//
//	1 2 4 8 16  fixed size in bytes  s  string      b  bytes
//	[ … ]       array of structs     ( )  array of a primitive type
//	{ … }       nullable struct      < … >  non-nullable struct
//	#           tagged field with this number, rejected in earlier versions
//
// For example, Heartbeat's "s 4 s s?:3" is a string, four bytes, a string and, from version 3, a nullable string. In
// flexible versions, each struct also ends with its tagged fields.
var shapes = map[kmsg.Key]string{
	kmsg.ListOffsets:                  "4 1:2 [s [4 4:4 8]] 4:10",
	kmsg.Metadata:                     "[16:10 s?10]?1 1:4 1:8-10 1:8",
	kmsg.OffsetCommit:                 "s 4 s s?:7 8:0-4 [s:0-9 16:10 [4 8 4:6 s?]]",
	kmsg.TxnOffsetCommit:              "s s 8 2 4:3 s:3 s?:3 [s:0-5 16:6 [4 8 4:2 s?]]",
	kmsg.OffsetFetch:                  "s:0-7 [s (4)]?2-7:0-7 [s s?:9 4:9 [s:8-9 16:10 (4)]?]:8 1:7",
	kmsg.FindCoordinator:              "s:0-3 1:1 (s):4",
	kmsg.JoinGroup:                    "s 4 4:1 s s?:5 s [s b] s?:8",
	kmsg.Heartbeat:                    "s 4 s s?:3",
	kmsg.LeaveGroup:                   "s s:0-2 [s s? s?:5]:3",
	kmsg.SyncGroup:                    "s 4 s s?:3 s?:5 s?:5 [s b]",
	kmsg.DescribeGroups:               "(s) 1:3",
	kmsg.ListGroups:                   "(s):4 (s):5",
	kmsg.SASLHandshake:                "s",
	kmsg.SASLAuthenticate:             "b",
	kmsg.DescribeUserSCRAMCredentials: "[s]?",
	kmsg.AlterUserSCRAMCredentials:    "[s 1] [s 1 4 b b]",
	kmsg.CreateDelegationToken:        "s?:3 s?:3 [s s] 8",
	kmsg.RenewDelegationToken:         "b 8",
	kmsg.ExpireDelegationToken:        "b 8",
	kmsg.DescribeDelegationToken:      "[s s]?",
	kmsg.ApiVersions:                  "s:3 s:3 s?:5 4:5",
	kmsg.CreateTopics:                 "[s 4 2 [4 (4)] [s s?]] 4 1",
	kmsg.DeleteTopics:                 "[s? 16]:6 (s):0-5 4",
	kmsg.DeleteRecords:                "[s [4 8]] 4",
	kmsg.InitProducerID:               "s? 4 8:3 2:3",
	kmsg.AddPartitionsToTxn:           "[s 8 2 1 [s (4)]]:4 s:0-3 8:0-3 2:0-3 [s (4)]:0-3",
	kmsg.AddOffsetsToTxn:              "s 8 2 s",
	kmsg.EndTxn:                       "s 8 2 1",
	kmsg.OffsetForLeaderEpoch:         "4:3 [s [4 4 4]]",
	kmsg.WriteTxnMarkers:              "[8 2 1 [s (4)] 4 1:2]",
	kmsg.DescribeACLs:                 "1 s? 1 s? s? 1 1",
	kmsg.CreateACLs:                   "[1 s 1 s s 1 1]",
	kmsg.DeleteACLs:                   "[1 s? 1 s? s? 1 1]",
	kmsg.DescribeConfigs:              "[1 s (s)?] 1 1:3",
	kmsg.AlterReplicaLogDirs:          "[s [s (4)]]",
	kmsg.DescribeLogDirs:              "[s (4)]?",
	kmsg.AlterConfigs:                 "[1 s [s s?]] 1",
	kmsg.CreatePartitions:             "[s 4 [(4)]?] 4 1",
	kmsg.DeleteGroups:                 "(s)",
	kmsg.IncrementalAlterConfigs:      "[1 s [s 1 s?]] 1",
	kmsg.DescribeClientQuotas:         "[s 1 s?] 1",
	kmsg.AlterClientQuotas:            "[[s s?] [s 8 1]] 1",
	kmsg.ListConfigResources:          "(1):1",
	kmsg.OffsetDelete:                 "s [s [4]]",
	kmsg.DescribeCluster:              "1 1:1 1:2",
	kmsg.DescribeProducers:            "[s (4)]",
	kmsg.DescribeTransactions:         "(s)",
	kmsg.ListTransactions:             "(s) (8) 8:1 s?:2",
	kmsg.ConsumerGroupHeartbeat:       "s s 4 s? s? 4 (s)? s?:1 s? [16 (4)]?",
	kmsg.ConsumerGroupDescribe:        "(s) 1",
	kmsg.DescribeTopicPartitions:      "[s] 4 {s 4}",

	kmsg.ElectLeaders:               "1:1 [s (4)]? 4",
	kmsg.AlterPartitionAssignments:  "4 1:1 [s [4 (4)?]]",
	kmsg.ListPartitionReassignments: "4 [s (4)]?",
	kmsg.DescribeQuorum:             "[s [4]]",
	kmsg.UpdateFeatures:             "4 [s 2 1:0-0 1:1] 1:1",
	kmsg.UnregisterBroker:           "4",
	kmsg.AddRaftVoter:               "s? 4 4 16 [s s 2] 1:1",
	kmsg.RemoveRaftVoter:            "s? 4 16",
	kmsg.UnregisterController:       "4",

	kmsg.ShareGroupHeartbeat:        "s s 4 s? (s)?",
	kmsg.ShareGroupDescribe:         "(s) 1",
	kmsg.ShareFetch:                 "s? s? 4 4 4 4 4 4 1:2 1:2 [16 [4 [8 8 (1)]]] [16 (4)]",
	kmsg.ShareAcknowledge:           "s? s? 4 1:2 [16 [4 [8 8 (1)]]]",
	kmsg.InitializeShareGroupState:  "s [16 [4 4 8]]",
	kmsg.ReadShareGroupState:        "s [16 [4 4]]",
	kmsg.WriteShareGroupState:       "s [16 [4 4 4 8 4:1 [8 8 1 2]]]",
	kmsg.DeleteShareGroupState:      "s [16 [4]]",
	kmsg.ReadShareGroupStateSummary: "s [16 [4 4]]",
	kmsg.DescribeShareGroupOffsets:  "[s [s (4)]?]",
	kmsg.AlterShareGroupOffsets:     "s [s [4 8]]",
	kmsg.DeleteShareGroupOffsets:    "s [s]",

	kmsg.GetTelemetrySubscriptions: "16",
	kmsg.PushTelemetry:             "16 4 1 1 b",
	kmsg.StreamsGroupHeartbeat: "s s 4 4 s? s? 4 {4 [s (s) (s) [s 4 2 [s s]] (s) [s 4 2 [s s]] [(2) (2) (2)]]} " +
		"[s (4)]? [s (4)]? [s (4)]? s? {s 2} [s s]? [s 4 8]? [s 4 8]? 1",
	kmsg.StreamsGroupDescribe:                  "(s) 1 1:1",
	kmsg.StreamsGroupTopologyDescriptionUpdate: "s s 4 <[s [s 1 (s) s? (s) (s)]] [<s 1 (s) s? (s) (s)> <s 1 (s) s? (s) (s)>]>",

	// The following APIs are served only on controller listeners.
	kmsg.Fetch:                  "4:0-14 4 4 4 1 4:7 4:7 [s:0-12 16:13 [4 4:9 8 4:12 8:5 4 #0:17 #1:18]] [s:7-12 16:13 (4)]:7 s:11 #1:15",
	kmsg.AlterPartition:         "4 8 [16 [4 4 (4):0-2 [4 8]:3 1 4]]",
	kmsg.Envelope:               "b b? b",
	kmsg.FetchSnapshot:          "4 4 [s [4 4 <8 4> 8 #0:1]]",
	kmsg.BrokerRegistration:     "4 s 16 [s s 2 2] [s 2 2] s? 1:1 (16):2 8:3",
	kmsg.BrokerHeartbeat:        "4 8 8 1 1 #0:1 #1:2",
	kmsg.AllocateProducerIDs:    "4 8",
	kmsg.ControllerRegistration: "4 16 1 [s s 2 2] [s 2 2]",
	kmsg.AssignReplicasToDirs:   "4 8 [16 [16 [4]]]",
	kmsg.UpdateRaftVoter:        "s? 4 4 16 [s s 2] <2 2>",

	// The following APIs are served only during a migration from Apache Kafka.
	kmsg.Vote:             "s? 4:1 [s [4 4 4 16:1 16:1 4 8 1:2]]",
	kmsg.BeginQuorumEpoch: "s? 4:1 [s [4 16:1 4 4]] [s s 2]:1",
	kmsg.EndQuorumEpoch:   "s? [s [4 4 4 (4):0-0 [4 16]:1]] [s s 2]:1",
}

// Shape is the parsed layout of one API's request body, for all its versions.
type Shape []field

// ShapeOf returns the Shape of an API's requests, or nil if none is defined. It parses the layout on
// each call, so frequent callers keep the result.
func ShapeOf(key kmsg.Key) Shape { return parseShape(shapes[key]) }

// field is one field of a parsed shape.
type field struct {
	kind     byte // 'n' for a fixed size, 's', 'b', '[', '(', '{', '<' or '#'
	size     int  // byte count for kind 'n', tag number for kind '#'
	from, to int16
	each     []field // fields of a struct or array element

	// The versions in which a string, byte array or array is nullable. The range is empty if nullTo
	// is less than nullFrom.
	nullFrom, nullTo int16
}

// parseShape parses the notation of shapes. It panics on trailing input, which is a bug that shows
// at startup.
func parseShape(text string) Shape {
	// Make each opening bracket a word. A closing bracket keeps its suffix, as in "]?:8".
	text = strings.NewReplacer("[", " [ ", "]", " ]", "{", " { ", "}", " }", "(", " ( ", ")", " )", "<", " < ",
		">", " >").Replace(text)
	fields, rest := parseFields(strings.Fields(text))
	if len(rest) > 0 {
		panic(fmt.Sprintf("BUG: codec: shape %q has trailing input %q", text, rest))
	}
	return fields
}

// parseFields parses words up to the first unmatched closing bracket, which it returns as the first word of rest.
func parseFields(words []string) (fields []field, rest []string) {
	for len(words) > 0 {
		word := words[0]
		words = words[1:]
		if strings.IndexByte("]})>", word[0]) >= 0 {
			return fields, append([]string{word}, words...)
		}
		f := field{kind: word[0]}
		if strings.Contains("[{(<", word) {
			f.each, words = parseFields(words)
			// Continue with the closing bracket, whose suffix has the field's versions.
			word = words[0]
			words = words[1:]
		}
		kind, versions, _ := strings.Cut(word, ":")
		kind, null, nullable := strings.Cut(kind, "?")
		f.nullTo = -1
		if nullable {
			f.nullFrom, f.nullTo = parseVersions(null)
		}
		if n, err := strconv.Atoi(kind); err == nil {
			f.kind = 'n'
			f.size = n
		} else if n, err := strconv.Atoi(strings.TrimPrefix(kind, "#")); err == nil {
			f.size = n
		}
		f.from, f.to = parseVersions(versions)
		fields = append(fields, f)
	}
	return fields, nil
}

// parseVersions parses "from" or "from-to". An empty text means all versions.
func parseVersions(text string) (from, to int16) {
	if text == "" {
		return 0, math.MaxInt16
	}
	low, high, bounded := strings.Cut(text, "-")
	a, _ := strconv.ParseInt(low, 10, 16)
	b := int64(math.MaxInt16)
	if bounded {
		b, _ = strconv.ParseInt(high, 10, 16)
	}
	return int16(a), int16(b)
}

// walk skips over a struct's fields, and marks the reader as failed if they are malformed. tagged is false for an
// element of an array of primitives, which has no tagged fields.
func (r *Reader) walk(fields []field, version int16, tagged bool) {
	for i := range fields {
		if f := &fields[i]; version >= f.from && version <= f.to {
			r.walkField(f, version)
		}
		if r.bad {
			return
		}
	}
	if tagged {
		// The set itself is counted with its first field. An unknown tag is allowed, but a known tag in a version
		// before its introduction is not.
		some := int64(tagsMemory)
		r.Tags(func(tag uint32, body *Reader) {
			r.memory += some + tagMemory
			some = 0
			for i := range fields {
				f := &fields[i]
				body.FailIf(f.kind == '#' && f.size == int(tag) && version < f.from)
			}
		})
	}
}

func (r *Reader) walkField(f *field, version int16) {
	switch f.kind {
	case 'n':
		r.take(f.size)
	case 's':
		s, ok := r.NullString()
		r.memory += int64(len(s))
		r.FailIf(!ok && !f.nullable(version))
	case 'b':
		// A byte array adds no memory, because kmsg does not copy it.
		r.FailIf(r.Bytes() == nil && !f.nullable(version))
	case '{':
		if r.Int8() >= 0 { // a negative marker means null
			r.walk(f.each, version, true)
		}
	case '<':
		r.walk(f.each, version, true)
	case '[', '(':
		n, ok := r.arrayOrNull(1)
		r.FailIf(!ok && !f.nullable(version))
		r.memory += int64(n) * elementMemory
		for range n {
			r.walk(f.each, version, f.kind == '[')
			if r.bad {
				return
			}
		}
	}
}

// nullable reports whether the field may be null in a version.
func (f *field) nullable(version int16) bool { return version >= f.nullFrom && version <= f.nullTo }

// Upper bounds, in bytes, on what kmsg allocates for one array element (excluding the data it
// points to), for a non-empty set of tagged fields, and for each tagged field.
const (
	elementMemory = 192
	tagsMemory    = 512
	tagMemory     = 160
)

// Check reports whether body is well formed, and returns an upper bound on its decoded size in
// bytes. sanitized is true if a string contains invalid UTF-8; the caller should then pass the
// decoded request to SanitizeStrings.
func (s Shape) Check(body []byte, version int16, flexible bool) (memory int64, ok, sanitized bool) {
	r := Reader{b: body, flex: flexible}
	r.walk(s, version, true)
	return r.memory, !r.bad, r.sanitized
}
