package schemacheck

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
)

// With RecordNameStrategy, a value of the type shop.Order needs an ID of the subject shop.Order. Any subject of the
// registry could be such a subject, so the broker starts from the ID: it requests the ID's subjects and schema, and
// compares the names.

// maxWanted limits the unknown IDs in one lookup, and with that the requests that random IDs cause.
const maxWanted = 64

// idsOfRecords returns the accepted IDs and the wanted IDs that a rule allows. With again, it also checks the accepted
// IDs.
func (r *Registry) idsOfRecords(
	ctx context.Context, rule config.SchemaRule, accepted, wanted map[batch.SchemaID]bool, again bool,
) (map[batch.SchemaID]bool, error) {
	candidates := maps.Clone(accepted)
	maps.Copy(candidates, wanted)
	for id := range candidates {
		if accepted[id] && !again {
			continue
		}
		isAllowed, err := r.allows(ctx, rule, id)
		if err != nil && !errors.Is(err, errNotFound) {
			return nil, err
		}
		if !isAllowed {
			delete(candidates, id)
		}
	}
	return candidates, nil
}

// allows reports whether an ID belongs to the subject that a rule derives from the ID's schema.
func (r *Registry) allows(ctx context.Context, rule config.SchemaRule, id batch.SchemaID) (_ bool, err error) {
	contextName := cmp.Or(r.contextOf(rule), defaultContext)
	number := id.Number
	if id.IsGUID() {
		if number, err = r.numberOf(ctx, id, contextName); err != nil {
			return false, err
		}
	}
	if number > math.MaxInt32 { // Confluent's registry would respond with a 404 that looks like a wrong URL's
		return false, nil
	}
	path := fmt.Sprint("/schemas/ids/", number)
	query := "?deleted=true"
	if contextName != defaultContext {
		query += "&subject=" + url.QueryEscape(":"+contextName+":")
	}
	var subjects []string
	if err := r.get(ctx, path+"/subjects"+query, &subjects); err != nil {
		return false, err
	}
	var found schemaText
	if err := r.get(ctx, path+query, &found); err != nil {
		return false, err
	}
	return slices.ContainsFunc(subjects, func(subject string) bool {
		in, rest := splitContext(subject)
		record, hasPrefix := strings.CutPrefix(rest, rule.SubjectOf(""))
		return in == contextName && hasPrefix && found.defines(record)
	}), nil
}

// numberOf returns the number that a GUID has in a context.
func (r *Registry) numberOf(ctx context.Context, id batch.SchemaID, contextName string) (uint32, error) {
	var numbers []struct {
		Context string `json:"context"`
		ID      uint32 `json:"id"`
	}
	err := r.get(ctx, "/schemas/guids/"+id.String()+"/ids", &numbers)
	for _, n := range numbers {
		if n.Context == contextName {
			return n.ID, nil
		}
	}
	return 0, cmp.Or(err, errNotFound)
}

// schemaText is a schema as the registry returns it. The core build has no parsers of Avro and Protobuf, and the
// registry has already validated the text, so defines reads only the names.
type schemaText struct {
	Type string `json:"schemaType"` // empty for Avro
	Text string `json:"schema"`
}

// defines reports whether a serializer can have that record name for the schema.
func (s schemaText) defines(record string) bool {
	if s.Type == "PROTOBUF" {
		return s.definesMessage(record)
	}
	var root any
	_ = json.Unmarshal([]byte(s.Text), &root) // an invalid schema has no name
	object, _ := root.(map[string]any)
	member := func(name string) string {
		text, _ := object[name].(string)
		return text
	}
	name := member("name")
	switch {
	case s.Type == "JSON":
		name = member("title")
	case name == "": // a primitive type, or a reference
		bare, _ := root.(string)
		name = cmp.Or(bare, member("type"))
	case member("namespace") != "" && !strings.Contains(name, "."):
		name = member("namespace") + "." + name
	}
	return name != "" && name == record
}

// definesMessage accepts each message of the file, because a serializer takes the name from the message that it writes.
func (s schemaText) definesMessage(record string) bool {
	prefix := ""
	if found := regexp.MustCompile(`(?m)(?:^|;)\s*package\s+([\w.]+)\s*;`).FindStringSubmatch(s.Text); found != nil {
		prefix = found[1] + "."
	}
	path, isInPackage := strings.CutPrefix(record, prefix)
	messages := map[string]bool{}
	for _, found := range regexp.MustCompile(`\bmessage\s+(\w+)\s*\{`).FindAllStringSubmatch(s.Text, -1) {
		messages[found[1]] = true
	}
	return isInPackage && !slices.ContainsFunc(strings.Split(path, "."), func(name string) bool {
		return !messages[name]
	})
}
