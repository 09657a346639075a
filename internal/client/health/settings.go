package health

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// Three brokers keep records for a year, and a fourth is added with the default of seven days. No broker can see a
// problem, but the fourth deletes the older records of the partitions that it gets. This file compares the settings
// that all brokers should share.

// A sharedSetting is a group of properties on which the brokers should agree.
type sharedSetting struct {
	effect string // of a difference
	keys   []string
}

const retentionKey = string(config.LogRetentionMs)

func sharedSettings() []sharedSetting {
	return []sharedSetting{
		{"which records are deleted depends on the broker", []string{
			retentionKey, "log.retention.bytes", "log.cleanup.policy", "log.cleaner.enable",
			"log.cleaner.delete.retention.ms", "log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms",
			"log.message.timestamp.type",
		}},
		{"how long idle groups and producers are remembered depends on the broker", []string{
			"offsets.retention.minutes", "producer.id.expiration.ms", "transactional.id.expiration.ms",
		}},
		{"how well records survive a failure depends on the broker", []string{
			"min.insync.replicas", "unclean.leader.election.enable", "default.replication.factor",
			"offsets.topic.replication.factor", "transaction.state.log.replication.factor",
			"transaction.state.log.min.isr", "log.flush.interval.messages", "log.flush.interval.ms",
		}},
		{"which requests are accepted depends on the broker", []string{
			"message.max.bytes", "auto.create.topics.enable", "delete.topic.enable", "enable_schema_id_validation",
		}},
		{"which data can be read or restored later depends on the broker", []string{
			"remote.log.storage.system.enable", "ottla.tier.url", "ottla.tier.sse.algorithm",
			"ottla.backup.interval.ms", "ottla.backup.retention.ms", "ottla.backup.key", "ottla.backup.omit",
			"ottla.topic.undelete.ms",
		}},
		{"who has access depends on the broker", []string{
			"authorizer.class.name", "allow.everyone.if.no.acl.found", "super.users", "sasl.enabled.mechanisms",
			"ssl.client.auth", "ssl.principal.mapping.rules", "sasl.kerberos.principal.to.local.rules",
			"sasl.oauthbearer.expected.audience", "sasl.oauthbearer.expected.issuer", "ottla.oauth.groups.claim",
			"connections.max.reauth.ms", "delegation.token.secret.key",
		}},
		{"the audit log is incomplete or split", []string{"ottla.audit.topic"}},
	}
}

// settingsHealth reports each shared setting on which the live brokers disagree.
func settingsHealth(s *admin.Cluster) (out []finding.Finding) {
	for _, group := range sharedSettings() {
		for _, key := range group.keys {
			if values := differingValues(s, key); values != "" {
				out = append(out, settingProblem(s, key, values, group.effect))
			}
		}
	}
	return append(out, protocolHealth(s)...)
}

func settingProblem(s *admin.Cluster, key, values, effect string) finding.Finding {
	name := key
	if key == retentionKey {
		name += " (or log.retention.minutes, or log.retention.hours)"
	}
	fix := "give all nodes the same value in their properties, and restart the changed nodes one at a time"
	// A broker with a store in its properties ignores a cluster-wide store.
	if p, ok := config.Lookup(key); ok && p.Dynamic == config.ClusterWide && !config.IsStoreKey(key) {
		fix = fmt.Sprintf("run %s, or %s", finding.Ottla("config set cluster %s=VALUE", key), fix)
	}
	for _, b := range s.Brokers {
		if b.Configs[key].Source == kmsg.ConfigSourceDynamicBrokerConfig {
			fix = fmt.Sprintf("broker %d has an override, which %s removes",
				b.ID, finding.Ottla("config delete broker %d %s", b.ID, key))
			break
		}
	}
	return finding.Finding{
		Level: finding.Warn,
		What:  fmt.Sprintf("%s differs between brokers (%s), so %s", name, values, effect),
		Fix:   fix,
	}
}

// differingValues lists the values of a property with their brokers, or returns "" if the brokers agree.
func differingValues(s *admin.Cluster, key string) string {
	// A cluster-wide value overrides every file. A broker that shows another value is about to apply the change.
	at := slices.IndexFunc(s.Brokers, func(b admin.Broker) bool {
		return b.Configs[key].Source == kmsg.ConfigSourceDynamicDefaultBrokerConfig
	})
	var found brokersByValue
	isChosen := false // the defaults of Apache Kafka and of other releases may differ, which is nobody's mistake
	for _, b := range s.Brokers {
		from := b
		if at >= 0 && b.Configs[key].Source != kmsg.ConfigSourceDynamicBrokerConfig {
			from = s.Brokers[at]
		}
		value, isKnown := effectiveValue(from, key)
		isOttlas := strings.HasPrefix(key, "ottla.") || key == "enable_schema_id_validation"
		if b.Configs == nil || !isKnown || isOttlas && s.Node(b.ID).Report == nil {
			continue
		}
		found.add(value, b.ID)
		isChosen = isChosen || key == retentionKey || isSet(from, key)
	}
	if !isChosen {
		return ""
	}
	return found.differences()
}

func isSet(b admin.Broker, key string) bool {
	c, isListed := b.Configs[key]
	return isListed && c.Source != kmsg.ConfigSourceDefaultConfig
}

// settingOf returns the value of a broker's property. The value is unknown if the broker hides it, or shows a reference
// to a file or variable instead.
func settingOf(b admin.Broker, key string) (value string, isKnown bool) {
	c, isListed := b.Configs[key]
	if p, ok := config.Lookup(key); !isListed && ok { // a broker lists some properties only if they are set
		return p.Default, true
	}
	return c.MaybeValue(), !c.Sensitive && !config.HasReference(c.MaybeValue())
}

// effectiveValue returns a broker's value in a form that is equal for values with the same effect, and holds no secret.
func effectiveValue(b admin.Broker, key string) (_ string, isKnown bool) {
	p, ok := config.Lookup(key)
	value, isKnown := settingOf(b, key)
	switch {
	case !ok:
		return "", false
	case p.Sensitive() && isSet(b, key):
		return "set", true
	case p.Sensitive():
		return "not set", true
	case key == retentionKey:
		return effectiveRetention(b)
	case key == "super.users":
		value = sortedList(value, ";")
	case key == "log.cleanup.policy", key == "sasl.enabled.mechanisms", key == "sasl.oauthbearer.expected.audience":
		value = sortedList(value, ",")
	case key == "ottla.tier.url":
		value = withoutCredentials(value)
	case key == "log.retention.bytes" && strings.HasPrefix(value, "-"):
		value = "-1"
	case key == "enable_schema_id_validation":
		value = strings.ToLower(value)
	}
	return cmp.Or(value, "not set"), isKnown
}

func effectiveRetention(b admin.Broker) (_ string, isKnown bool) {
	for _, synonym := range []struct {
		key  string
		unit time.Duration
	}{{retentionKey, time.Millisecond}, {"log.retention.minutes", time.Minute}, {"log.retention.hours", time.Hour}} {
		value, isKnown := settingOf(b, synonym.key)
		n, err := strconv.ParseInt(value, 10, 64)
		switch {
		case isKnown && value == "":
		case !isKnown || err != nil:
			return "", false
		case n < 0:
			return "unlimited", true
		default:
			return spanText(n * synonym.unit.Milliseconds()), true
		}
	}
	return "", false
}

// spanText is exact, so that different spans have different texts.
func spanText(ms int64) string {
	if hour := time.Hour.Milliseconds(); ms%hour == 0 {
		return human.Count(int(ms/hour), "hour", "hours")
	}
	return fmt.Sprint(ms, " ms")
}

func sortedList(list, separator string) string {
	var items []string
	for item := range strings.SplitSeq(list, separator) {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	slices.Sort(items)
	return strings.Join(slices.Compact(items), separator)
}

// withoutCredentials drops the query of a store's URL, which may hold a signature.
func withoutCredentials(url string) string {
	url, _, _ = strings.Cut(url, "?")
	return strings.TrimRight(url, "/")
}

// protocolHealth reports a listener that has different security protocols on different brokers. Brokers need not have
// the same listeners.
func protocolHealth(s *admin.Cluster) (out []finding.Finding) {
	var names []string
	protocols := map[string]*brokersByValue{}
	for _, b := range s.Brokers {
		mapping, _ := settingOf(b, string(config.ListenerSecurityProtocolMap))
		listeners, _ := settingOf(b, string(config.Listeners))
		for pair := range strings.SplitSeq(sortedList(strings.ToUpper(mapping), ","), ",") {
			name, protocol, _ := strings.Cut(pair, ":")
			if b.Configs == nil || !strings.Contains(","+sortedList(strings.ToUpper(listeners), ","), ","+name+"://") {
				continue
			}
			if protocols[name] == nil {
				names = append(names, name)
				protocols[name] = new(brokersByValue)
			}
			protocols[name].add(strings.TrimSpace(protocol), b.ID)
		}
	}
	for _, name := range names {
		if values := protocols[name].differences(); values != "" {
			out = append(out, settingProblem(s, string(config.ListenerSecurityProtocolMap),
				"listener "+name+" has "+values, "who has access depends on the broker"))
		}
	}
	return out
}

// brokersByValue groups brokers by their value of a setting, in the order of each value's first broker.
type brokersByValue []struct {
	value   string
	brokers []int32
}

func (g *brokersByValue) add(value string, broker int32) {
	for i := range *g {
		if group := &(*g)[i]; group.value == value {
			group.brokers = append(group.brokers, broker)
			return
		}
	}
	*g = append(*g, brokersByValue{{value, []int32{broker}}}...)
}

// differences lists the values with their brokers, or returns "" if there are fewer than two values.
func (g *brokersByValue) differences() string {
	if len(*g) < 2 {
		return ""
	}
	var texts []string
	for _, group := range *g {
		texts = append(texts, group.value+" on "+human.IDs(group.brokers))
	}
	return strings.Join(texts, "; ")
}
