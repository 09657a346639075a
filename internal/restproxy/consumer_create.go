package restproxy

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/restproxy/consumer"
)

const (
	// maxConsumerName limits the names of groups, instances and topics, in bytes.
	maxConsumerName = 1024
	// maxPollWait limits the timeout of a poll.
	maxPollWait = time.Minute
)

// A consumerOption is a string, number or boolean. Clients of Confluent's proxy quote all three.
type consumerOption string

// UnmarshalJSON implements json.Unmarshaler.
func (o *consumerOption) UnmarshalJSON(text []byte) error {
	if strings.ContainsRune(`"n{[`, rune(text[0])) {
		return json.Unmarshal(text, (*string)(o))
	}
	*o = consumerOption(text)
	return nil
}

func (o consumerOption) lower() string { return strings.ToLower(string(o)) }

// consumerOptions has the options of both dialects, whose names do not conflict.
type consumerOptions struct {
	ID               consumerOption `json:"id"`
	Name             consumerOption `json:"name"`
	Format           consumerOption `json:"format"`
	Reset            consumerOption `json:"auto.offset.reset"`
	AutoCommitEnable consumerOption `json:"auto.commit.enable"`
	EnableAutoCommit consumerOption `json:"enable.auto.commit"`
	Isolation        consumerOption `json:"isolation.level"`
	Timeout          consumerOption `json:"consumer.request.timeout.ms"`
	RequestWait      consumerOption `json:"requestWaitMs"`
	// The minimum sizes have no effect, because a poll returns as soon as it has records.
	FetchMinBytes    json.Number `json:"fetch.min.bytes"`
	ResponseMinBytes json.Number `json:"responseMinBytes"`
}

func (p *Proxy) createInstance(x *exchange) error {
	var options consumerOptions
	if err := x.readJSON(&options); err != nil {
		return err
	}
	key := instanceKey{
		owner: x.caller.Identity,
		group: x.r.PathValue("group"),
		name:  cmp.Or(string(options.ID), string(options.Name), "rest-consumer-"+strings.ToLower(rand.Text())),
	}
	for _, name := range []string{key.group, key.name} {
		if len(name) > maxConsumerName || name == "." || name == ".." || name == "/" {
			return errorf(codeConsumerOption,
				"invalid name %.40q; it must be usable in a URL's path, and have at most %d bytes", name,
				maxConsumerName)
		}
	}
	in, err := options.instance(key, p.cfg.Dialect)
	if err != nil {
		return err
	}
	p.cfg.Defaults.complete(&options)
	cfg, err := options.config()
	if err != nil {
		return err
	}
	cfg.Client = x.caller.Options
	cfg.SessionTimeout = p.cfg.SessionTimeout
	cfg.Group = key.group
	cfg.Log = p.cfg.Log.With("group", key.group, "instance", key.name)
	if err := p.instances.add(in, x.caller, cfg); err != nil {
		return err
	}
	return x.respond(http.StatusOK, struct {
		ID      string `json:"instance_id"`
		BaseURI string `json:"base_uri"`
	}{key.name, p.consumerGroupURL(x.r) + "/instances/" + url.PathEscape(key.name)})
}

// instance returns an instance that has no consumer yet.
func (o *consumerOptions) instance(key instanceKey, dialect Dialect) (*instance, error) {
	embedded, ok := parseFormat(cmp.Or(string(o.Format), string(formatBinary)))
	if !ok {
		return nil, errorf(http.StatusUnprocessableEntity, "invalid format %.40q; use %s", o.Format, formatNames)
	}
	timeout := cmp.Or(o.Timeout, o.RequestWait, "0")
	millis, err := strconv.ParseInt(string(timeout), 10, 32)
	if err != nil {
		return nil, errorf(codeConsumerOption, "invalid consumer.request.timeout.ms %.40q; use an integer", timeout)
	}
	in := &instance{key: key, format: embedded, defaultWait: time.Second, maxWait: maxPollWait}
	switch {
	case dialect == Strimzi: // there, the option is about the brokers and does not limit a poll
		in.defaultWait = 100 * time.Millisecond
	case millis > 0:
		in.maxWait = min(time.Duration(millis)*time.Millisecond, maxPollWait)
		in.defaultWait = in.maxWait
	}
	return in, nil
}

func (o *consumerOptions) config() (cfg consumer.Config, _ error) {
	cfg.Reset = cmp.Or(consumer.Reset(o.Reset.lower()), consumer.ResetLatest)
	if cfg.Reset != consumer.ResetLatest && cfg.Reset != consumer.ResetEarliest && cfg.Reset != consumer.ResetNone {
		return cfg, errorf(codeConsumerOption, "invalid auto.offset.reset %.40q; use earliest, latest or none", o.Reset)
	}
	autoCommit := cmp.Or(o.AutoCommitEnable, o.EnableAutoCommit, "true").lower()
	if autoCommit != "true" && autoCommit != "false" {
		return cfg, errorf(codeConsumerOption,
			"invalid auto.commit.enable or enable.auto.commit %.40q; use true or false", autoCommit)
	}
	cfg.AutoCommit = autoCommit == "true"
	switch o.Isolation.lower() {
	case "read_uncommitted":
		cfg.Isolation = fetch.ReadUncommitted
	case "", "read_committed": // unlike Kafka's default, because a client cannot tell that a record was aborted
		cfg.Isolation = fetch.ReadCommitted
	default:
		return cfg, errorf(codeConsumerOption,
			"invalid isolation.level %.40q; use read_committed or read_uncommitted", o.Isolation)
	}
	return cfg, nil
}

// consumerGroupURL returns the URL under which the client reaches the request's group on this node. A gateway's
// headers need no trust, because the URL goes only to their sender.
func (p *Proxy) consumerGroupURL(r *http.Request) string {
	path := "/consumers/" + url.PathEscape(r.PathValue("group"))
	if p.cfg.AdvertisedURL != nil {
		if advertised := p.cfg.AdvertisedURL(r); advertised != "" {
			return strings.TrimSuffix(advertised, "/") + path
		}
	}
	firstHop := func(header string) string {
		first, _, _ := strings.Cut(r.Header.Get(header), ",")
		return strings.TrimSpace(first)
	}
	forwarded := map[string]string{}
	for pair := range strings.SplitSeq(firstHop("Forwarded"), ";") {
		name, value, _ := strings.Cut(strings.TrimSpace(pair), "=")
		forwarded[strings.ToLower(name)] = strings.Trim(value, `"`)
	}
	scheme := "http"
	if r.TLS != nil {
		scheme = "https"
	}
	scheme = cmp.Or(forwarded["proto"], firstHop("X-Forwarded-Proto"), scheme)
	host := cmp.Or(forwarded["host"], firstHop("X-Forwarded-Host"), r.Host)
	return scheme + "://" + host + cmp.Or(strings.TrimSuffix(r.Header.Get("X-Forwarded-Path"), "/"), path)
}
