package controller

import (
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// withThreeBrokers adds three live brokers that obey the defaults, and the topic "whole" with a replica on each.
func (w standbyWorld) withThreeBrokers() standbyWorld {
	for _, id := range []string{"1", "2", "3"} {
		w.registerWith(id, defaults.Feature)
		w.play(w.t, "beat "+id)
	}
	w.play(w.t, "create whole assign=0:1,2,3")
	return w
}

func (w standbyWorld) firstPartition(topic string) (*image.Topic, *image.Partition) {
	t, p, e := findPartition(w.img, model.TopicPartition{Topic: topic})
	if e != nil {
		w.t.Fatal(e)
	}
	return t, p
}

func (w standbyWorld) minimum(topic string) int {
	t, p := w.firstPartition(topic)
	return w.c.minISR(w.img, t, p)
}

// shrinkISR leaves only broker 1 in the ISR of a topic's first partition, and returns its ELR.
func (w standbyWorld) shrinkISR(topic string) []model.NodeID {
	t, p := w.firstPartition(topic)
	g := w.c.newChange(w.img, t, 0, p)
	g.accept = func(id model.NodeID) bool { return id == 1 }
	var r Result
	r.Records = append(r.Records, g.record())
	if err := w.commit(r); err != nil {
		w.t.Fatal(err)
	}
	_, p = w.firstPartition(topic)
	return p.ELR
}

func TestTheUpgradeRaisesTheMinimumOnlyWhereWritesGoOn(t *testing.T) {
	w := upgradedWorld(t, Config{}).withThreeBrokers()
	w.play(t, "create degraded assign=0:1,2,3")
	w.play(t, "create pair assign=0:1,2")
	w.shrinkISR("degraded")
	if got := w.minimum("whole"); got != 1 {
		t.Errorf("the minimum is %d before the defaults are adopted", got)
	}
	if !w.checkDefaults() {
		t.Fatal("the defaults are not adopted")
	}
	for topic, want := range map[string]int{"whole": 2, "degraded": 1, "pair": 1} {
		if got := w.minimum(topic); got != want {
			t.Errorf("the minimum of %s is %d, want %d", topic, got, want)
		}
		stored := w.img.Config(image.ConfigResource{Type: image.TopicConfig, Name: topic})
		if isStored := stored[minInsyncKey] != ""; isStored != (topic == "degraded") {
			t.Errorf("%s has the configs %v", topic, stored)
		}
	}
}

func TestTheUpgradeObeysAStatedMinimumOfOne(t *testing.T) {
	ofProperty := upgradedWorld(t, Config{MinInsync: 1, MinInsyncSet: true}).withThreeBrokers()
	ofOperator := upgradedWorld(t, Config{}).withThreeBrokers()
	ofOperator.play(t, "config 4: set=min.insync.replicas:1")
	for name, w := range map[string]standbyWorld{"property": ofProperty, "operator": ofOperator} {
		if !w.checkDefaults() || w.minimum("whole") != 1 {
			t.Errorf("%s: the minimum is %d", name, w.minimum("whole"))
		}
	}
}

func TestAClusterWideOneOfUnknownOriginIsRaisedOnlyBesideASingleBroker(t *testing.T) {
	for brokers, want := range map[string]string{"1": "2", "1 2": "1"} {
		w := upgradedWorld(t, Config{})
		for id := range strings.FieldsSeq(brokers) {
			w.registerWith(id)
		}
		w.c.cfg.MinInsync = 2
		w.c.cfg.MinInsyncSet = true
		w.play(t, "activate")
		if got := w.img.Config(image.ConfigResource{Type: image.BrokerConfig})[minInsyncKey]; got != want {
			t.Errorf("with the brokers %s, the cluster-wide value is %s", brokers, got)
		}
	}
}

func TestEligibleLeadersEndWithTheDefaultMinimum(t *testing.T) {
	start := func() standbyWorld {
		w := standbyWorld{newWorld(Config{RecordHistory: true}), t}
		w.play(t, "activate")
		return w.withThreeBrokers()
	}
	w := start()
	if elr := w.shrinkISR("whole"); !slices.Equal(elr, []model.NodeID{2, 3}) {
		t.Fatalf("the ELR is %v", elr)
	}
	w.c.cfg.MinInsyncSet = true
	w.play(t, "activate")
	if _, p := w.firstPartition("whole"); len(p.ELR) > 0 || w.minimum("whole") != 1 {
		t.Errorf("with the property 1, the minimum is %d and the ELR %v", w.minimum("whole"), p.ELR)
	}

	// A leader that runs Apache Kafka would go on committing alone.
	w = start()
	w.registerWith("4")
	w.play(t, "beat 4")
	w.play(t, "create mixed assign=0:1,2,4")
	if elr := w.shrinkISR("mixed"); len(elr) > 0 {
		t.Errorf("beside a broker without the defaults, the ELR is %v", elr)
	}
}
