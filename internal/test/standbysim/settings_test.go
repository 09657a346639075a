package standbysim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

const (
	// sidePrefix starts the names of the topics that the administrator creates and deletes. Each has one record.
	sidePrefix = "side-"
	retention  = "retention.ms"
	batchLimit = "max.message.bytes"
	byteRate   = "producer_byte_rate"

	// ownUser has a right and a quota only in the first standby.
	ownUser = "analyst"
)

// The changes of settings.
const (
	granted      = "rights granted"
	revoked      = "rights revoked"
	limited      = "quotas set"
	unlimited    = "quotas removed"
	configured   = "topic configs changed"
	createdTopic = "topics created"
	deletedTopic = "topics deleted"
)

func settingChanges() []string {
	return []string{granted, revoked, limited, unlimited, configured, createdTopic, deletedTopic}
}

// An administrator changes the settings of the cluster that the applications use, and remembers the last of them.
type administrator struct {
	*world
	firstStandby *site
	serial       int

	rights map[acl.Binding]bool
	quotas map[string]float64          // by user
	topics map[string]memcluster.Props // the side topics
}

func newAdministrator(w *world) *administrator {
	a := &administrator{
		world:        w,
		firstStandby: w.standby,
		rights:       map[acl.Binding]bool{},
		quotas:       map[string]float64{},
		topics:       map[string]memcluster.Props{},
	}
	a.setRight(w.standby, rightOf(ownUser), true)
	a.setQuota(w.standby, ownUser, 1)
	a.changeSettings()
	return a
}

func rightOf(user string) acl.Binding {
	return acl.Binding{
		Type: acl.Topic, Name: events, Pattern: acl.Literal,
		Principal: "User:" + user, Host: acl.Wildcard, Operation: acl.Read, Permission: acl.Allow,
	}
}

func (a *administrator) changeSettings() {
	a.changeSettingsAlone()
	if a.oneIn(2) {
		name := pick(a.world, slices.Sorted(maps.Keys(a.topics))...)
		a.do(a.source, deletedTopic, func(client *kgo.Client) error {
			_, err := kadm.NewClient(client).DeleteTopic(a.ctx, name)
			return err
		})
		delete(a.topics, name)
	}
}

// changeSettingsAlone deletes no topic, because a failback leaves a topic that only the former source has.
func (a *administrator) changeSettingsAlone() {
	a.serial++
	for _, user := range []string{"shop", "billing"} {
		if a.oneIn(2) {
			right := rightOf(user)
			a.rights[right] = !a.rights[right]
			a.setRight(a.source, right, a.rights[right])
		}
		if a.oneIn(2) {
			a.quotas[user] = pick(a.world, 0, float64(a.serial))
			a.setQuota(a.source, user, a.quotas[user])
		}
	}
	maps.DeleteFunc(a.rights, func(_ acl.Binding, has bool) bool { return !has })
	maps.DeleteFunc(a.quotas, func(_ string, rate float64) bool { return rate == 0 })

	configs := memcluster.Props{retention: fmt.Sprint(1<<30 + a.serial), batchLimit: fmt.Sprint(2000 + a.serial)}
	if len(a.topics) > 0 {
		a.configure(pick(a.world, slices.Sorted(maps.Keys(a.topics))...), configs)
	}
	name := fmt.Sprint(sidePrefix, a.serial)
	a.topics[name] = configs
	a.source.CreateTopic(name, 1, configs)
	a.do(a.source, createdTopic, func(client *kgo.Client) error {
		return client.ProduceSync(a.ctx, &kgo.Record{Topic: name}).FirstErr()
	})
	bubble.Elapse(a.upTo(8 * time.Second))
}

func (a *administrator) do(s *site, change string, send func(*kgo.Client) error) {
	client := s.client()
	defer client.Close()
	a.note("SETTINGS of %s: %s", s.name, change)
	a.count(change)
	a.await(change, func() error { return send(client) })
}

func (a *administrator) setRight(s *site, right acl.Binding, has bool) {
	change := revoked
	send := (*admin.Client).DeleteACLs
	if has {
		change = granted
		send = (*admin.Client).CreateACLs
	}
	a.do(s, change, func(client *kgo.Client) error {
		_, err := send(admin.New(client, admin.Options{}), a.ctx, []acl.Binding{right})
		return err
	})
}

// setQuota removes the quota if the rate is 0.
func (a *administrator) setQuota(s *site, user string, rate float64) {
	change := limited
	if rate == 0 {
		change = unlimited
	}
	a.do(s, change, func(client *kgo.Client) error {
		changes := []admin.QuotaChange{{Key: byteRate, Value: rate, Remove: rate == 0}}
		return admin.New(client, admin.Options{}).AlterQuotas(a.ctx, admin.QuotaEntity{User: user}, changes)
	})
}

func (a *administrator) configure(topic string, configs memcluster.Props) {
	a.topics[topic] = configs
	a.do(a.source, configured, func(client *kgo.Client) error {
		results, err := kadm.NewClient(client).AlterTopicConfigs(a.ctx, []kadm.AlterConfig{
			{Name: retention, Value: new(configs[retention])}, {Name: batchLimit, Value: new(configs[batchLimit])},
		}, topic)
		if err != nil {
			return err
		}
		return results[0].Err
	})
}

// check waits until both clusters have the last settings, and the record of each side topic.
func (a *administrator) check() {
	for _, s := range a.sites() {
		client := s.client()
		a.await("M12: the settings of "+s.name, func() error {
			return cmp.Or(a.compareAccess(s, client), a.compareTopics(s, client))
		})
		client.Close()
	}
}

func (a *administrator) compareAccess(s *site, client *kgo.Client) error {
	wantRights := maps.Clone(a.rights)
	wantQuotas := maps.Clone(a.quotas)
	if s == a.firstStandby {
		wantRights[rightOf(ownUser)] = true
		wantQuotas[ownUser] = 1
	}
	rights := map[acl.Binding]bool{}
	for r := range s.Running().Image().ACLs() {
		rights[acl.FromRecord(r)] = true
	}
	listed, err := admin.New(client, admin.Options{}).ListQuotas(a.ctx, admin.QuotaEntity{})
	quotas := map[string]float64{}
	for _, q := range listed {
		quotas[q.Entity().User] = q.Value
	}
	if err == nil && (!maps.Equal(rights, wantRights) || !maps.Equal(quotas, wantQuotas)) {
		err = fmt.Errorf("got %v and %v, want %v and %v", rights, quotas, wantRights, wantQuotas)
	}
	return err
}

func (a *administrator) compareTopics(s *site, client *kgo.Client) error {
	img := s.Running().Image()
	for t := range img.Topics() {
		isKept := s == a.standby // it may be the only copy
		if strings.HasPrefix(t.Name, sidePrefix) && a.topics[t.Name] == nil && !isKept {
			return fmt.Errorf("the deleted topic %s is back, as %q", t.Name, mirror.OfTopic(img, t.ID).State)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(a.topics)) {
		have := img.Config(image.ConfigResource{Type: image.TopicConfig, Name: name})
		for key, want := range a.topics[name] {
			isOwn := s == a.firstStandby && s == a.standby && a.overrides[key] != ""
			if have[key] != want && !isOwn {
				return fmt.Errorf("%s has %s=%s, want %s", name, key, have[key], want)
			}
		}
		ranges, err := admin.ListOffsetRanges(a.ctx, kadm.NewClient(client), []string{name})
		start, startErr := admin.OffsetOf(ranges.Starts, name, 0)
		end, endErr := admin.OffsetOf(ranges.Ends, name, 0)
		if err := cmp.Or(err, startErr, endErr); err != nil || start > 0 || end == 0 {
			return fmt.Errorf("%s has the offsets %d to %d, without its record: %v", name, start, end, err)
		}
	}
	return nil
}
