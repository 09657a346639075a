package controller

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// featureWorld returns a controller and one broker that both support every feature level.
func featureWorld(t *testing.T, levels ...feature.Level) *world {
	var all []image.FeatureRange
	for _, f := range feature.Supported() {
		all = append(all, image.FeatureRange{Name: f.Name, Min: f.Min, Max: f.Max})
	}
	w := newWorld(Config{Supported: all, Features: levels})
	w.kraft = 1
	w.play(t, "activate")
	w.play(t, "register 1")
	w.play(t, "beat 1")
	return w
}

func levels(kind int8, updates ...feature.Level) *kmsg.UpdateFeaturesRequest {
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.Version = 2
	for _, u := range updates {
		f := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
		f.Feature = u.Name
		f.MaxVersionLevel = u.Level
		f.UpgradeType = kind
		req.FeatureUpdates = append(req.FeatureUpdates, f)
	}
	return req
}

// The expected messages were recorded from Apache Kafka 4.4.0.
func TestInvalidFeatureUpdatesReturnKafkaMessages(t *testing.T) {
	w := featureWorld(t)
	for _, test := range []struct {
		name  string
		level int16
		kind  int8
		want  string // "" if the update is valid
	}{
		{"group.version", 1, upgradeOnly, ""},
		{"group.version", 0, safeDowngrade, ""},
		{"group.version", 0, unsafeDowngrade, ""},
		{
			"group.version",
			2,
			upgradeOnly,
			"Invalid update version 2 for feature group.version. Local controller 100 only supports versions 0-1",
		},
		{
			"group.version",
			-1,
			safeDowngrade,
			"Invalid update version -1 for feature group.version. A feature version cannot be less than 0.",
		},
		{
			"group.version",
			1,
			9,
			"Invalid update version 1 for feature group.version. The controller does not support the given upgrade type.",
		},
		{
			"group.version",
			0,
			upgradeOnly,
			"Invalid update version 0 for feature group.version. " +
				"Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.",
		},
		{
			"nope",
			1,
			upgradeOnly,
			"Invalid update version 1 for feature nope. Local controller 100 does not support this feature.",
		},
		{"nope", 0, upgradeOnly, "Invalid update version 0 for feature nope. Feature nope not found."},
		{
			"ottla.liveness",
			1,
			upgradeOnly,
			"Invalid update version 1 for feature ottla.liveness. Local controller 100 does not support this feature.",
		},
		{"kraft.version", 1, upgradeOnly, ""},
		{
			"kraft.version",
			0,
			safeDowngrade,
			"Invalid update version 0 for feature kraft.version. Can't downgrade the version of this feature.",
		},
		{"metadata.version", 33, upgradeOnly, ""},
		{
			"metadata.version",
			34,
			upgradeOnly,
			"Invalid update version 34 for feature metadata.version. Local controller 100 only supports versions 7-33",
		},
		{
			"metadata.version",
			32,
			safeDowngrade,
			"Unsupported metadata.version downgrade from 33 to 32. " +
				"Refusing to perform the requested downgrade because it might delete metadata information.",
		},
		{
			"metadata.version",
			20,
			unsafeDowngrade,
			"Unsupported metadata.version downgrade from 33 to 20. Unsafe metadata downgrade is not supported in this version.",
		},
	} {
		req := levels(test.kind, feature.Level{Name: test.name, Level: test.level})
		req.ValidateOnly = true
		resp, recs := handle[*kmsg.UpdateFeaturesResponse](t, w, req)
		got := ""
		if resp.ErrorMessage != nil {
			got = strings.TrimPrefix(*resp.ErrorMessage,
				"The update failed for all features since the following feature had an error: ")
		}
		if got != test.want || (resp.ErrorCode == 0) != (test.want == "") || len(recs) != 0 {
			t.Errorf("%s to %d, type %d: code %d, %q with %d records, want %q",
				test.name, test.level, test.kind, resp.ErrorCode, got, len(recs), test.want)
		}
	}
}

func TestFeatureLevelsChangeTogetherOrNotAtAll(t *testing.T) {
	w := featureWorld(t)
	resp, recs := handle[*kmsg.UpdateFeaturesResponse](t, w,
		levels(safeDowngrade, feature.Level{Name: "streams.version", Level: 0}, feature.Level{Name: "nope", Level: 4}))
	if resp.ErrorCode != kerr.InvalidUpdateVersion.Code || len(recs) != 0 ||
		w.img.Feature(feature.StreamsVersion) != 1 {
		t.Fatalf("one bad of two: %+v, %v", resp, recs)
	}
	_, recs = handle[*kmsg.UpdateFeaturesResponse](
		t,
		w,
		levels(
			safeDowngrade,
			feature.Level{Name: "streams.version", Level: 0},
			feature.Level{Name: "share.version", Level: 1},
		),
	)
	if len(recs) != 2 || w.img.Feature(feature.StreamsVersion) != 0 || w.img.Feature(feature.ShareVersion) != 1 {
		t.Fatalf("two good ones: %v", recs)
	}
	resp, recs = handle[*kmsg.UpdateFeaturesResponse](t, w,
		levels(safeDowngrade, feature.Level{Name: "share.version", Level: 2}))
	if resp.ErrorCode == 0 || len(recs) != 0 {
		t.Fatalf("up with the type for down: %+v, %v", resp, recs)
	}
}

func TestUnsupportingNodeBlocksAFeatureLevel(t *testing.T) {
	w := featureWorld(t, feature.Level{Name: feature.MetadataVersion, Level: 29})
	w.play(t, "register 2 without=group.version")
	resp, _ := handle[*kmsg.UpdateFeaturesResponse](t, w,
		levels(upgradeOnly, feature.Level{Name: "group.version", Level: 1}))
	if resp.ErrorMessage == nil || !strings.HasSuffix(*resp.ErrorMessage, "Broker 2 does not support this feature.") {
		t.Fatalf("%+v", resp)
	}
	w.play(t, "unregister 2")
	if resp, _ := handle[*kmsg.UpdateFeaturesResponse](
		t, w, levels(upgradeOnly, feature.Level{Name: "group.version", Level: 1}),
	); resp.ErrorCode != 0 {
		t.Fatalf("without the broker: %+v", resp)
	}
	// No metadata.version level between 4.2 and 4.0-IV1 changes the record formats, so this
	// downgrade is safe.
	if resp, _ := handle[*kmsg.UpdateFeaturesResponse](
		t, w, levels(safeDowngrade, feature.Level{Name: "metadata.version", Level: 23}),
	); resp.ErrorCode != 0 || w.img.Feature(feature.MetadataVersion) != 23 {
		t.Fatalf("down to 23: %+v", resp)
	}
	if resp, _ := handle[*kmsg.UpdateFeaturesResponse](
		t, w, levels(safeDowngrade, feature.Level{Name: "metadata.version", Level: 22}),
	); resp.ErrorCode == 0 {
		t.Fatal("23 changed the records: no way down from there")
	}
}

// KIP-966: an ELR left over from when the feature was last enabled may lack records written since.
func TestEnablingELRClearsStaleReplicas(t *testing.T) {
	w := featureWorld(t, feature.Level{Name: feature.MetadataVersion, Level: 22})
	elr := feature.Level{Name: feature.EligibleLeaderVersion, Level: 1}
	resp, _ := handle[*kmsg.UpdateFeaturesResponse](t, w, levels(upgradeOnly, elr))
	if resp.ErrorMessage == nil || !strings.Contains(*resp.ErrorMessage, "depends on metadata.version level 23") {
		t.Fatalf("at metadata.version 22: %+v", resp)
	}
	_, recs := handle[*kmsg.UpdateFeaturesResponse](t, w,
		levels(upgradeOnly, feature.Level{Name: feature.MetadataVersion, Level: 33}, elr))
	var got []string
	for _, r := range recs {
		got = append(got, strings.TrimPrefix(fmt.Sprintf("%T", r), "*record."))
	}
	want := []string{"FeatureLevelRecord", "FeatureLevelRecord", "ConfigRecord", "ClearElrRecord"}
	if !slices.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestReassignmentsAreListed(t *testing.T) {
	w := newWorld(Config{})
	for _, line := range []string{
		"activate", "register 1", "register 2", "register 3", "beat 1", "beat 2", "beat 3",
		"create t assign=0:1,2 assign=1:2,1", "create u assign=0:1", "reassign t/1 to=2,3",
	} {
		w.play(t, line)
	}
	ask := func(topics ...kmsg.ListPartitionReassignmentsRequestTopic) string {
		req := kmsg.NewPtrListPartitionReassignmentsRequest()
		req.Topics = topics
		resp, _ := handle[*kmsg.ListPartitionReassignmentsResponse](t, w, req)
		var out []string
		for _, rt := range resp.Topics {
			for _, p := range rt.Partitions {
				out = append(out, fmt.Sprintf("%s-%d %v +%v -%v", rt.Topic, p.Partition, p.Replicas, p.AddingReplicas,
					p.RemovingReplicas))
			}
		}
		return strings.Join(out, "; ")
	}
	moving := "t-1 [2 3 1] +[3] -[1]"
	of := func(topic string, partitions ...int32) kmsg.ListPartitionReassignmentsRequestTopic {
		return kmsg.ListPartitionReassignmentsRequestTopic{Topic: topic, Partitions: partitions}
	}
	for _, test := range []struct{ got, want string }{
		{ask(), moving}, {ask(of("t", 0, 1, 9)), moving}, {ask(of("t", 0)), ""}, {ask(of("u", 0), of("gone", 1)), ""},
	} {
		if test.got != test.want {
			t.Errorf("got %q, want %q", test.got, test.want)
		}
	}
	w.play(t, "reassign t/1 cancel")
	if got := ask(); got != "" {
		t.Errorf("after it was cancelled: %q", got)
	}
}

func TestOnlyInactiveControllersCanBeUnregistered(t *testing.T) {
	w := newWorld(Config{})
	w.play(t, "activate")
	reg := record.NewRegisterControllerRecord()
	reg.ControllerID = 101
	if err := w.commit(Result{Records: []record.Metadata{reg}}); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		id   int32
		code int16
	}{{100, 42}, {77, 136}, {101, 0}, {101, 136}} {
		req := kmsg.NewPtrUnregisterControllerRequest()
		req.ControllerID = test.id
		if resp, _ := handle[*kmsg.UnregisterControllerResponse](t, w, req); resp.ErrorCode != test.code {
			t.Errorf("controller %d: %d, want %d", test.id, resp.ErrorCode, test.code)
		}
	}
}

// A refused connection fences only brokers that registered ottla.liveness. Apache Kafka brokers are
// unfenced before they listen.
func TestOnlyOttlasBrokersAreFencedForARefusedConnection(t *testing.T) {
	ottla := &image.Broker{Features: []image.FeatureRange{{Name: feature.Liveness, Max: 1}}}
	kafka := &image.Broker{Features: []image.FeatureRange{{Name: feature.MetadataVersion, Min: 7, Max: 33}}}
	if !fastHeartbeats(ottla) || fastHeartbeats(kafka) {
		t.Errorf("ottla %t, kafka %t", fastHeartbeats(ottla), fastHeartbeats(kafka))
	}
}
