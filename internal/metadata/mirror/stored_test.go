package mirror

import (
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

func apply(t *testing.T, img *image.Image, records []record.Metadata) *image.Image {
	t.Helper()
	next, _, err := img.Apply(img.Offset()+1, 1, records)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// Each line of the file has the resource, the key and the value of a record. The file must never change.
func TestMetadataOfVersion1(t *testing.T) {
	data, err := os.ReadFile("testdata/metadata1.txt")
	if err != nil {
		t.Fatal(err)
	}
	var records []record.Metadata
	for line := range strings.Lines(string(data)) {
		f := strings.Fields(line)
		res := image.ConfigResource{Type: image.TopicConfig, Name: f[0]}
		records = append(records, res.Record(f[1], &f[2]))
		isDefinition := res.Kind() == pseudotopic.Standby
		if !IsResource(res) || isDefinition != strings.Contains(line, "bootstrap.servers") {
			t.Errorf("%s is not recognized", f[0])
		}
	}
	at := time.Date(2027, time.January, 2, 3, 4, 5, 0, time.UTC)
	id := model.TopicIDPartition{ID: model.UUID{0xaa}, Partition: 3}
	standby := Standby{
		Version:           1,
		Name:              "dr",
		Created:           at,
		SourceID:          "east",
		Client:            map[string]string{"bootstrap.servers": "east:9092"},
		Registry:          map[string]string{"url": "https://east"},
		Topics:            Filter{Include: []string{"a.*"}, Exclude: []string{"ab"}},
		Groups:            Filter{Include: []string{"é"}},
		ReplicationFactor: 2,
		TopicConfigs:      map[string]string{"retention.ms": "5"},
		NoACLs:            true,
		NoQuotas:          true,
		Ended:             true,
	}
	topic := Topic{Version: 1, State: Promoted, Standby: "dr", OwnID: true, Since: at, Failover: true}
	partition := Partition{
		Rewind:   &Rewind{Epoch: 9, Offset: 90, Earlier: &Rewind{Epoch: 8, Offset: 70, Restart: true}},
		Handover: &Handover{End: 90, Stable: 80, Next: 1 << 33, Commit: []int64{4}, CommitBelow: 85},
		Stop:     &Stop{Cause: Truncated, Detail: "why", Time: at, Agreed: 75},
		Missed:   &Range{First: 60, End: 70},
	}

	img := apply(t, image.Empty(), records)
	found, _ := Find(img, "dr")
	got := []any{Names(img), found, OfTopic(img, id.ID), OfPartition(img, id), FirstEpoch(img)}
	if want := []any{[]string{"dr"}, standby, topic, partition, model.Epoch(12)}; !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, want %+v", got, want)
	}

	edit := NewEdit(image.Empty())
	edit.SetStandby(standby)
	edit.SetTopic(id.ID, topic)
	edit.SetPartition(id, partition)
	edit.RaiseFirstEpoch(12)
	edit.RaiseFirstEpoch(11)
	if written := edit.Records(); !reflect.DeepEqual(written, records) {
		t.Errorf("wrote %v, want %v", written, records)
	}
}

func TestLongValuesAreStoredInValidPieces(t *testing.T) {
	img := image.Empty()
	for _, repeats := range []int{9000, 3000, 1} { // a shorter value must leave no piece of the longer one
		want := strings.Repeat("é€😀\"x", repeats)
		edit := NewEdit(img)
		edit.SetStandby(Standby{Name: "dr", Client: map[string]string{"ssl.truststore.certificates": want}})
		img = apply(t, img, edit.Records())
		for key, piece := range img.Config(standbyResource("dr")) {
			if len(piece) > record.MaxString || !utf8.ValidString(piece) {
				t.Errorf("%s is no valid config value", key)
			}
		}
		if got, _ := Find(img, "dr"); got.Client["ssl.truststore.certificates"] != want {
			t.Errorf("a value of %d bytes has changed", len(want))
		}
	}
	edit := NewEdit(img)
	edit.RemoveStandby("dr")
	for res := range apply(t, img, edit.Records()).Configs() {
		t.Errorf("%v remains", res)
	}
}

func TestOrderKeepsTheEarlierOnesThatRemoveMore(t *testing.T) {
	restart := Rewind{Epoch: 1, Offset: 10, Restart: true}
	pending := Rewind{Epoch: 2, Offset: 20}.After(&restart)
	for _, c := range []struct {
		next Rewind
		want []model.Epoch
	}{
		{Rewind{Epoch: 3, Offset: 30}, []model.Epoch{1, 2, 3}},
		{Rewind{Epoch: 3, Offset: 20}, []model.Epoch{1, 3}},
		{Rewind{Epoch: 3, Offset: 30, Restart: true}, []model.Epoch{3}},
	} {
		var got []model.Epoch
		for _, order := range c.next.After(pending).All() {
			got = append(got, order.Epoch)
		}
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%+v: epochs %v, want %v", c.next, got, c.want)
		}
	}
}
