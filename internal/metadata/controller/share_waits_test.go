package controller

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
)

func TestAShareGroupGetsNoDelayThatABrokerWouldIgnore(t *testing.T) {
	w := standbyWorld{newWorld(Config{}), t}
	w.play(t, "activate")
	register := func(id, name string) {
		req := w.registration(args{words: []string{id}})
		req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{Name: name})
		w.handle(req)
	}
	delayed := map[string]string{config.ShareDelayKey: "1000"}
	register("1", feature.ShareWaits)
	if e := checkShareWaits(w.img, nil, delayed); e != nil {
		t.Errorf("with a new broker: %v", e)
	}
	if checkShareWaits(w.img, nil, map[string]string{config.ShareOrderKey: "key"}) == nil {
		t.Error("the order by key is accepted next to a broker that lacks it")
	}
	register("2", feature.SchemaValidation)
	if checkShareWaits(w.img, nil, delayed) == nil {
		t.Error("the delay is accepted next to a broker of Apache Kafka")
	}
	if e := checkShareWaits(w.img, delayed, delayed); e != nil {
		t.Errorf("a change of another config is rejected: %v", e)
	}
}
