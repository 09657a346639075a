package point

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/text/secret"
)

// Kafka Connect stores connector configs, such as database.password=hunter2, as plain records of its config topic. A
// backup that copied them unchanged would reveal the password to every reader of the bucket. So the backup passes the
// batches through a Redactor, which replaces the secrets and keeps all offsets. The config topic can have any name, so
// this applies to every compacted topic with a single partition, except the internal topics. If the cluster has
// ottla.backup.key, the backup also stores the original batches in encrypted form.

// LeftOut starts the text that replaces a connector's secret. The rest is random, so that a restored connector which
// authenticates its own clients does not accept an empty or a well-known secret.
const LeftOut = "left-out-of-backup-"

// Redactor removes the secrets from Connect's config topic. A broker knows neither that topic's name nor
// the connectors' config definitions, so it recognizes records by their form, and secrets by their names.
// It is safe for concurrent use.
type Redactor struct {
	codecs *batch.Codecs

	within *regexp.Regexp // finds a secret inside a URL or a JAAS config, and captures only the secret
	header *regexp.Regexp // the same for a list of HTTP headers
	// reference matches references to config providers, which are no secrets. A user name, or the name of a
	// header and a scheme, may precede each.
	reference *regexp.Regexp
}

// NewRedactor returns a Redactor.
func NewRedactor(codecs *batch.Codecs) *Redactor {
	return &Redactor{
		codecs: codecs,
		within: regexp.MustCompile(`(?i)://[^/:@\s]*:([^\s/]+)@|(?:password|pwd|secret|token|api[_-]?key)\s*=\s*` +
			`(?:"((?:\\.|[^"\\])+)"|'((?:\\.|[^'\\])+)'|([^&;\s"'][^&;\s]*))`),
		header:    regexp.MustCompile(`(?i)(?:authorization|cookie|token|secret|key)"?\s*:\s*"?([^|"\s][^|"]*)`),
		reference: regexp.MustCompile(`(?i)^(?:(?:[\w-]+:\s*)?(?:bearer |basic )?\$\{[^}:]+:[^}]*\}[|:]?)+$`),
	}
}

// Redact returns a batch without secrets, and the names of the removed secrets. If the batch has no secret, Redact
// returns b itself.
func (r *Redactor) Redact(b batch.Batch) (_ batch.Batch, names []string, _ error) {
	if b.Control() {
		return b, nil, nil
	}
	values := make(map[int64][]byte) // by offset; nil removes the record
	for rec, err := range r.codecs.Records(b, 0) {
		if err != nil {
			return nil, nil, err
		}
		if value, found := r.record(rec.Key, rec.Value); len(found) > 0 {
			values[int64(rec.Offset)] = value
			names = append(names, found...)
		}
	}
	if len(values) == 0 {
		return b, nil, nil
	}

	// Rebuild the batch with the new values. It keeps its range of offsets even if records are removed.
	builder := r.codecs.NewBuilder(batch.Like(b))
	for rec, err := range r.codecs.Records(b, 0) {
		if err != nil {
			return nil, nil, err
		}
		value, changed := values[int64(rec.Offset)]
		if !changed {
			value = rec.Value
		}
		if !changed || value != nil {
			builder.AddAt(rec.Offset, rec.Timestamp, rec.Key, value, rec.Headers...)
		}
	}
	redacted, err := builder.BuildInPlaceOf(b)
	slices.Sort(names)
	return redacted, slices.Compact(names), err
}

// record returns a record's value without secrets, and the names of the secrets. If there are names and the value is
// nil, the whole record is to be removed.
func (r *Redactor) record(key, value []byte) (redacted []byte, names []string) {
	if string(key) == connecttopic.KeySession && bytes.Contains(value, []byte(`"creation-timestamp"`)) {
		return nil, []string{"Java workers: " + connecttopic.KeySession}
	}
	kind, connector, _ := connecttopic.ParseConfigKey(string(key))
	isConnector := kind == connecttopic.KeyConnector
	if !isConnector && kind != connecttopic.KeyTask {
		return nil, nil
	}
	// Unlike connecttopic.Config, this keeps a null property as it is.
	var config struct {
		Properties map[string]*string `json:"properties"`
	}
	decoder := json.NewDecoder(bytes.NewReader(value))
	decoder.DisallowUnknownFields()
	// A value of any other form belongs to a user's topic that merely has similar keys, and must not be changed.
	if decoder.Decode(&config) != nil || isConnector && config.Properties["connector.class"] == nil {
		return nil, nil
	}
	for name, value := range config.Properties {
		if value == nil {
			continue
		}
		if text := r.property(name, *value); text != *value {
			*value = text
			names = append(names, connector+": "+name)
		}
	}
	redacted, _ = json.Marshal(config) // cannot fail for strings
	return redacted, names
}

// property returns a property's value without secrets.
func (r *Redactor) property(name, value string) string {
	pattern := r.within
	// A JAAS config loses only its passwords. If they are references, the restored connector then works unchanged.
	isWholeSecret := secret.Strict(name) && !strings.HasSuffix(strings.ToLower(name), "jaas.config")
	switch {
	case isWholeSecret || r.reference.MatchString(value):
		return r.replacement(value)
	// In SQL, text such as "token = 'x'" compares a column, and replacing it would break the query.
	case strings.HasSuffix(name, "query"):
		return value
	case strings.HasSuffix(name, "headers"):
		pattern = r.header
	}

	// Replace only the captured secrets, and keep the rest of the value.
	var text strings.Builder
	done := 0
	for _, match := range pattern.FindAllStringSubmatchIndex(value, -1) {
		for group := range slices.Chunk(match[2:], 2) {
			start := group[0]
			end := group[1]
			if start >= 0 {
				text.WriteString(value[done:start])
				text.WriteString(r.replacement(value[start:end]))
				done = end
			}
		}
	}
	return text.String() + value[done:]
}

// replacement returns the text that takes the place of a possible secret. Empty values, booleans and references to
// config providers reveal nothing, and are kept.
func (r *Redactor) replacement(value string) string {
	if value == "" || value == "true" || value == "false" || r.reference.MatchString(value) {
		return value
	}
	return LeftOut + rand.Text()
}
