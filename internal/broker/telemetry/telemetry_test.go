package telemetry

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"google.golang.org/protobuf/encoding/protowire"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

func nested(number protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(parts...))
}

// gauge returns a MetricsData message with one data point.
func gauge(name, topic string, value float64) []byte {
	point := protowire.AppendFixed64(protowire.AppendTag(nil, 4, protowire.Fixed64Type), math.Float64bits(value))
	attribute := nested(7, nested(1, []byte("topic")), nested(2, nested(1, []byte(topic))))
	return nested(1, nested(2, nested(2, nested(1, []byte(name)), nested(5, nested(1, point, attribute)))))
}

func subscribed(t testing.TB, img *image.Image, name string, configs ...string) *image.Image {
	var recs []record.Metadata
	for i := 0; i < len(configs); i += 2 {
		recs = append(recs, &record.ConfigRecord{
			ResourceType: image.ClientMetricsConfig,
			ResourceName: name,
			Name:         configs[i],
			Value:        &configs[i+1],
		})
	}
	img, _, err := img.Apply(img.Offset()+1, 1, recs)
	if err != nil {
		t.Fatal(err)
	}
	return img
}

func samples(r *Receiver, now time.Time) (all []string, dropped int64) {
	dropped = r.Each(now, func(id string, _ model.UUID, s Sample) { all = append(all, fmt.Sprint(id, " ", s)) })
	return all, dropped
}

func TestSubscribeAndPush(t *testing.T) {
	var r Receiver
	now := time.Unix(1000, 0)
	c := Client{Instance: model.UUID{1}, ID: "billing-1"}
	if r.Active(image.Empty()) {
		t.Error("active without a subscription")
	}
	img := subscribed(t, image.Empty(), "a", "metrics", "producer.", "interval.ms", "40000",
		"match", "client_id=billing-.*")
	img = subscribed(t, img, "b", "metrics", "*", "interval.ms", "100", "match", "client_id=billing")
	order := r.Subscribe(img, c)
	if !r.Active(img) || !slices.Equal(order.Prefixes, []string{"producer."}) || order.Interval != 40*time.Second {
		t.Fatalf("%+v", order)
	}
	push := func(id int32, terminating bool, payload []byte, want *kerr.Error) {
		t.Helper()
		if err := r.Push(img, now, c, id, terminating, payload); err != want {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	payload := slices.Concat(
		gauge("producer.rate", "t", 1.5),
		gauge("producer.rate", "t", 2),
		gauge("consumer.lag", "t", 3),
		gauge("producer.x", "\xff", 4),
	)
	push(order.ID+1, false, payload, kerr.UnknownSubscriptionID)
	push(order.ID, false, payload, nil)
	push(order.ID, false, payload, kerr.ThrottlingQuotaExceeded)
	now = now.Add(order.Interval)
	push(order.ID, false, payload[:len(payload)-1], kerr.InvalidRecord)
	got, dropped := samples(&r, now)
	if !slices.Equal(got, []string{"billing-1 {producer.rate topic=t 1.5 false}"}) || dropped != 1 {
		t.Errorf("%q, %d dropped", got, dropped)
	}
	push(order.ID, true, payload, nil)
	push(order.ID, true, payload, kerr.InvalidRequest)
	if got, _ := samples(&r, now.Add(61*time.Second)); len(got) > 0 || r.samples != 0 {
		t.Errorf("stale samples remain: %q", got)
	}
	if r.Subscribe(subscribed(t, img, "a", "metrics", "consumer."), c).ID == order.ID {
		t.Error("the ID does not change with the subscription")
	}
}

func TestSamplesAreBounded(t *testing.T) {
	var r Receiver
	img := subscribed(t, image.Empty(), "all", "metrics", "*")
	now := time.Unix(1000, 0)
	var payload []byte
	for i := range MaxClientSamples + 1 {
		payload = append(payload, gauge("m", fmt.Sprint(i), 1)...)
	}
	const clients = MaxSamples/MaxClientSamples + 1
	for i := range byte(clients) {
		c := Client{Instance: model.UUID{1, i}}
		if err := r.Push(img, now, c, r.Subscribe(img, c).ID, false, payload); err != nil {
			t.Fatal(err)
		}
	}
	if got, dropped := samples(&r, now); len(got) != MaxSamples || dropped != clients+MaxClientSamples {
		t.Errorf("%d samples, %d dropped", len(got), dropped)
	}
}

// Work for each data point in proportion to the name would exceed the timeout of the test.
func TestALongNameCostsNothingPerDataPoint(t *testing.T) {
	var r Receiver
	img := subscribed(t, image.Empty(), "all", "metrics", "*")
	now := time.Unix(1000, 0)
	c := Client{Instance: model.UUID{1}}
	const points = 1 << 20
	long := nested(1,
		nested(2, nested(2, nested(1, make([]byte, 16<<20)), nested(5, slices.Repeat(nested(1), points)))))
	if err := r.Push(img, now, c, r.Subscribe(img, c).ID, false, append(gauge("m", "t", 1), long...)); err != nil {
		t.Fatal(err)
	}
	if got, dropped := samples(&r, now); len(got) != 1 || dropped != points {
		t.Errorf("%d samples, %d dropped", len(got), dropped)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(gauge("m", "t", 1))
	f.Fuzz(func(t *testing.T, payload []byte) {
		n := 0
		_ = decode(payload, func(Sample) { n++ })
		if n > len(payload)/2 {
			t.Errorf("%d samples from %d bytes", n, len(payload))
		}
	})
}
