package share

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/sys/ptr"
)

// Op is one of the share coordinator's five APIs.
type Op kmsg.Key

// The operations, and the fields of Request.State that each uses.
const (
	Initialize = Op(kmsg.InitializeShareGroupState)  // StateEpoch, Start, Ranges, Outcomes
	Read       = Op(kmsg.ReadShareGroupState)        // LeaderEpoch
	Write      = Op(kmsg.WriteShareGroupState)       // all
	Delete     = Op(kmsg.DeleteShareGroupState)      // none
	Summarize  = Op(kmsg.ReadShareGroupStateSummary) // none
)

// Request is an operation on one share-partition. The partitions of a request on the wire have
// different coordinators, so Split turns it into one Request each.
type Request struct {
	kmsg.Request // always nil; embedded only to satisfy the interface, because Encode does the encoding

	Op Op
	Of Key
	State
	Log History // optional for Read and Summarize
	// IfAbsent makes Initialize keep a state that exists. Without it, a start offset means a reset.
	IfAbsent bool
	// WithDetail makes Summarize return the ranges too. Unlike Read, it fences no leader.
	WithDetail bool
}

// ifAbsentValue is the value of ottlatag.ShareIfAbsent that sets Request.IfAbsent.
const ifAbsentValue = "if absent"

// Response is the response to a Request. State is set by Read and Summarize.
type Response struct {
	kmsg.Response // always nil; embedded only to satisfy the interface

	Err     *kerr.Error
	Message string // may be empty
	State
}

// Failure returns the error code and message for the wire.
func (r *Response) Failure() (code int16, message *string) {
	switch {
	case r.Err == nil:
		return 0, nil
	case r.Message == "":
		return r.Err.Code, &r.Err.Description
	}
	return r.Err.Code, &r.Message
}

// Split returns the operations of a request to the share coordinator. As in Kafka, a request
// without a group ID has none.
func Split(req kmsg.Request) (out []*Request) {
	add := func(group string, topic model.UUID, partition int32, s State) *Request {
		op := &Request{Op: Op(req.Key()), Of: Key{group, topic, partition}, State: s}
		if group != "" {
			out = append(out, op)
		}
		return op
	}
	switch req := req.(type) {
	case *kmsg.InitializeShareGroupStateRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				s, _ := DetailIn(p.UnknownTags).State(model.Offset(p.StartOffset)) // the sender has validated it
				s.StateEpoch = p.StateEpoch
				op := add(req.GroupID, t.TopicID, p.Partition, s)
				op.IfAbsent = string(tagValue(p.UnknownTags, ottlatag.ShareIfAbsent)) == ifAbsentValue
			}
		}
	case *kmsg.ReadShareGroupStateRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				op := add(req.GroupID, t.TopicID, p.Partition, State{LeaderEpoch: model.Epoch(p.LeaderEpoch)})
				op.Log = historyOf(p.UnknownTags)
			}
		}
	case *kmsg.WriteShareGroupStateRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				s := State{
					StateEpoch:  p.StateEpoch,
					LeaderEpoch: model.Epoch(p.LeaderEpoch),
					Start:       model.Offset(p.StartOffset),
					Complete:    p.DeliveryCompleteCount,
					Outcomes:    outcomesOf(p.UnknownTags),
				}
				for _, b := range p.StateBatches {
					s.Ranges = append(s.Ranges, Range{
						model.Offset(b.FirstOffset), model.Offset(b.LastOffset), Status(b.DeliveryState),
						b.DeliveryCount,
					})
				}
				add(req.GroupID, t.TopicID, p.Partition, s)
			}
		}
	case *kmsg.DeleteShareGroupStateRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				add(req.GroupID, t.TopicID, p.Partition, State{})
			}
		}
	case *kmsg.ReadShareGroupStateSummaryRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				op := add(req.GroupID, t.TopicID, p.Partition, State{})
				op.Log = historyOf(p.UnknownTags)
				op.WithDetail = WantsDetail(p.UnknownTags)
			}
		}
	}
	return out
}

// Join returns the response to a request, given the operations that Split returned and their
// responses.
func Join(req kmsg.Request, ops []*Request, results []*Response) kmsg.Response {
	resp := req.ResponseKind()
	for i, op := range ops {
		got := results[i]
		topic := op.Of.Topic
		n := op.Of.Partition
		code, why := got.Failure()
		first := i == 0 || ops[i-1].Of.Topic != topic
		switch r := resp.(type) {
		case *kmsg.InitializeShareGroupStateResponse:
			t := lastTopic(&r.Topics, first, kmsg.InitializeShareGroupStateResponseTopic{TopicID: topic})
			t.Partitions = append(t.Partitions,
				kmsg.InitializeShareGroupStateResponseTopicPartition{Partition: n, ErrorCode: code, ErrorMessage: why})
		case *kmsg.ReadShareGroupStateResponse:
			p := kmsg.ReadShareGroupStateResponseTopicPartition{
				Partition:    n,
				ErrorCode:    code,
				ErrorMessage: why,
				StateEpoch:   got.StateEpoch,
				StartOffset:  int64(got.Start),
				UnknownTags:  got.Outcomes.tags(),
			}
			for _, b := range got.Ranges {
				p.StateBatches = append(p.StateBatches, kmsg.ReadShareGroupStateResponseTopicPartitionStateBatch{
					FirstOffset:   int64(b.First),
					LastOffset:    int64(b.Last),
					DeliveryState: int8(b.Status),
					DeliveryCount: b.Count,
				})
			}
			t := lastTopic(&r.Topics, first, kmsg.ReadShareGroupStateResponseTopic{TopicID: topic})
			t.Partitions = append(t.Partitions, p)
		case *kmsg.WriteShareGroupStateResponse:
			t := lastTopic(&r.Topics, first, kmsg.WriteShareGroupStateResponseTopic{TopicID: topic})
			t.Partitions = append(t.Partitions,
				kmsg.WriteShareGroupStateResponseTopicPartition{Partition: n, ErrorCode: code, ErrorMessage: why})
		case *kmsg.DeleteShareGroupStateResponse:
			t := lastTopic(&r.Topics, first, kmsg.DeleteShareGroupStateResponseTopic{TopicID: topic})
			t.Partitions = append(t.Partitions,
				kmsg.DeleteShareGroupStateResponseTopicPartition{Partition: n, ErrorCode: code, ErrorMessage: why})
		case *kmsg.ReadShareGroupStateSummaryResponse:
			p := kmsg.NewReadShareGroupStateSummaryResponseTopicPartition()
			p.Partition = n
			p.ErrorCode = code
			p.ErrorMessage = why
			if code == 0 {
				p.StateEpoch = got.StateEpoch
				p.LeaderEpoch = int32(got.LeaderEpoch)
				p.StartOffset = int64(got.Start)
				p.DeliveryCompleteCount = got.Complete
				p.UnknownTags = got.Outcomes.tags()
			}
			if code == 0 && op.WithDetail {
				DetailOf(got.State).AddTo(&p.UnknownTags)
			}
			t := lastTopic(&r.Topics, first, kmsg.ReadShareGroupStateSummaryResponseTopic{TopicID: topic})
			t.Partitions = append(t.Partitions, p)
		}
	}
	return resp
}

// lastTopic returns the last of topics, after appending next if add is set.
func lastTopic[T any](topics *[]T, add bool, next T) *T {
	if add {
		*topics = append(*topics, next)
	}
	return &(*topics)[len(*topics)-1]
}

// Encode returns the request for a coordinator on another node.
func (r *Request) Encode() kmsg.Request {
	group := r.Of.Group
	topic := r.Of.Topic
	n := r.Of.Partition
	switch r.Op {
	case Initialize:
		var tags kmsg.Tags
		if r.IfAbsent {
			tags.Set(ottlatag.ShareIfAbsent, []byte(ifAbsentValue))
		}
		DetailOf(r.State).AddTo(&tags)
		return &kmsg.InitializeShareGroupStateRequest{
			GroupID: group,
			Topics: []kmsg.InitializeShareGroupStateRequestTopic{{
				TopicID: topic,
				Partitions: []kmsg.InitializeShareGroupStateRequestTopicPartition{
					{Partition: n, StateEpoch: r.StateEpoch, StartOffset: int64(r.Start), UnknownTags: tags},
				},
			}},
		}
	case Read:
		return &kmsg.ReadShareGroupStateRequest{GroupID: group, Topics: []kmsg.ReadShareGroupStateRequestTopic{{
			TopicID: topic,
			Partitions: []kmsg.ReadShareGroupStateRequestTopicPartition{
				{Partition: n, LeaderEpoch: int32(r.LeaderEpoch), UnknownTags: r.Log.tags()},
			},
		}}}
	case Write:
		p := kmsg.WriteShareGroupStateRequestTopicPartition{
			Partition:             n,
			StateEpoch:            r.StateEpoch,
			LeaderEpoch:           int32(r.LeaderEpoch),
			StartOffset:           int64(r.Start),
			DeliveryCompleteCount: r.Complete,
			UnknownTags:           r.Outcomes.tags(),
		}
		for _, b := range r.Ranges {
			p.StateBatches = append(p.StateBatches, kmsg.WriteShareGroupStateRequestTopicPartitionStateBatch{
				FirstOffset:   int64(b.First),
				LastOffset:    int64(b.Last),
				DeliveryState: int8(b.Status),
				DeliveryCount: b.Count,
			})
		}
		return &kmsg.WriteShareGroupStateRequest{
			Version: 1,
			GroupID: group,
			Topics: []kmsg.WriteShareGroupStateRequestTopic{{
				TopicID: topic, Partitions: []kmsg.WriteShareGroupStateRequestTopicPartition{p},
			}},
		}
	case Delete:
		return &kmsg.DeleteShareGroupStateRequest{GroupID: group, Topics: []kmsg.DeleteShareGroupStateRequestTopic{{
			TopicID: topic, Partitions: []kmsg.DeleteShareGroupStateRequestTopicPartition{{Partition: n}},
		}}}
	}
	tags := r.Log.tags()
	if r.WithDetail {
		RequestDetail(&tags)
	}
	return &kmsg.ReadShareGroupStateSummaryRequest{
		Version: 1,
		GroupID: group,
		Topics: []kmsg.ReadShareGroupStateSummaryRequestTopic{{
			TopicID:    topic,
			Partitions: []kmsg.ReadShareGroupStateSummaryRequestTopicPartition{{Partition: n, UnknownTags: tags}},
		}},
	}
}

// Decode returns the Response in another node's response to the result of Encode.
func Decode(resp kmsg.Response) *Response {
	out := &Response{Err: kerr.UnknownServerError, Message: "the share coordinator's response has no partition"}
	set := func(code int16, why *string, s State) {
		out = &Response{Err: kerr.TypedErrorForCode(code), Message: ptr.Deref(why), State: s}
	}
	switch r := resp.(type) {
	case *kmsg.InitializeShareGroupStateResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				set(p.ErrorCode, p.ErrorMessage, State{})
			}
		}
	case *kmsg.ReadShareGroupStateResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				s := State{StateEpoch: p.StateEpoch, Start: model.Offset(p.StartOffset)}
				s.Outcomes = outcomesOf(p.UnknownTags)
				for _, b := range p.StateBatches {
					s.Ranges = append(s.Ranges, Range{
						model.Offset(b.FirstOffset), model.Offset(b.LastOffset), Status(b.DeliveryState),
						b.DeliveryCount,
					})
				}
				s.Ranges = merge(nil, s.Ranges, s.Start)
				set(p.ErrorCode, p.ErrorMessage, s)
			}
		}
	case *kmsg.WriteShareGroupStateResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				set(p.ErrorCode, p.ErrorMessage, State{})
			}
		}
	case *kmsg.DeleteShareGroupStateResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				set(p.ErrorCode, p.ErrorMessage, State{})
			}
		}
	case *kmsg.ReadShareGroupStateSummaryResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				detailed, _ := DetailIn(p.UnknownTags).State(model.Offset(p.StartOffset)) // or else it has no ranges
				set(p.ErrorCode, p.ErrorMessage, State{
					StateEpoch:  p.StateEpoch,
					LeaderEpoch: model.Epoch(p.LeaderEpoch),
					Start:       model.Offset(p.StartOffset),
					Complete:    p.DeliveryCompleteCount,
					Ranges:      detailed.Ranges,
					Outcomes:    outcomesOf(p.UnknownTags),
				})
			}
		}
	}
	return out
}
