package registry

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/schema/format"
)

// validate applies the checks that only a new schema must pass.
func (s *state) validate(subject string, c *candidate) error {
	if c.conflict != nil {
		return fail(codeInvalidSchema, "Invalid schema: %v; two direct or indirect references have the same name, "+
			"and clients use only the first", c.conflict)
	}
	if avro, ok := c.parsed.(*format.Avro); ok && inherited(s.configs, subject, "validateNewSchemas") != false {
		if err := avro.CheckDefaults(); err != nil {
			return fail(codeInvalidSchema,
				"Invalid schema: %v; correct it, or set validateNewSchemas to false with PUT /config", err)
		}
	}
	return nil
}

// withLatestSchema completes a request that changes only the metadata of a subject.
func (s *state) withLatestSchema(subject string, req content) content {
	last, err := s.version(subject, latest, false)
	if err == nil && strings.TrimSpace(req.Schema) == "" && decodeMembers(req.Metadata) != nil {
		req.Type = last.Type
		req.References = last.References
		req.Schema = last.Schema
	}
	return req
}

// registered returns the version that makes a registration unnecessary, or nil.
func (s *state) registered(subject string, c *candidate, req schemaValue) *version {
	versions := visible(s.subjects[subject], false)
	if req.Version == latest { // the request makes an earlier schema the latest again
		versions = versions[max(len(versions)-1, 0):]
	}
	versions = slices.DeleteFunc(versions, func(v *version) bool {
		return req.ID > 0 && req.ID != v.ID || req.Version > 0 && req.Version != v.Version
	})
	if s.mode(subject) != "IMPORT" && s.contractConfig(subject).hasContract() {
		// A version from before the config does not count, because clients would not apply the config's rules.
		return s.lookup(versions, c, s.filterAsRegistered(subject, c.given))
	}
	return s.lookup(versions, c, c.given.filter())
}

// register adds a version to a subject, unless the subject already has the schema.
func (s *state) register(subject string, req schemaValue, normalize bool) (any, []*kgo.Record, error) {
	importing := s.mode(subject) == "IMPORT"
	if !importing {
		req.content = s.withLatestSchema(subject, req.content)
	}
	c, err := s.newCandidate(subject, req.content, normalize, importing)
	if err != nil {
		c = verbatim(req.content)
	}
	if v := s.registered(subject, c, req); v != nil {
		return v.schemaValue, nil, nil
	}
	isImport := importing && req.ID > 0 && strings.TrimSpace(req.Schema) != ""
	if err != nil && !isImport {
		return nil, nil, err
	}
	if err := checkContract(req.content); err != nil {
		return nil, nil, err
	}
	if err := s.writable(subject); err != nil {
		return nil, nil, err
	}
	v := schemaValue{Subject: subject, Version: 1}
	if all := s.subjects[subject]; len(all) > 0 {
		v.Version = all[len(all)-1].Version + 1
	}
	if importing {
		err = s.importVersion(&v, c, req)
	} else {
		err = s.nextVersion(&v, c, req)
	}
	if err != nil {
		return nil, nil, err
	}
	if v.ID > math.MaxInt32 || v.Version > math.MaxInt32 {
		return nil, nil, fail(codeNotPermitted, "ID %d or version %d does not fit in 32 bits", v.ID, v.Version)
	}
	if old := s.find(subject, v.Version); old != nil && !old.Deleted { // imported before, in another spelling
		return old.schemaValue, nil, nil
	}
	stored := storedValue{schemaValue: v}
	v.GUID = v.guid()
	if holders := s.ids[schemaID{contextOf(subject), v.ID}]; len(holders) > 0 && holders[0].GUID != v.GUID {
		v.GUID = holders[0].GUID
		stored.MD5 = parseGUID(holders[0].GUID)
	}
	return v, []*kgo.Record{{Key: marshal(keyOf("SCHEMA", subject, v.Version)), Value: marshal(stored)}}, nil
}

func (s *state) importVersion(v *schemaValue, c *candidate, req schemaValue) error {
	if req.ID <= 0 {
		return fail(codeNotPermitted, "Subject %s is in import mode: the request must have an id", v.Subject)
	}
	v.ID = req.ID
	v.content = c.with(c.given)
	if req.Version > 0 {
		v.Version = req.Version
	}
	if holders := s.ids[schemaID{contextOf(v.Subject), v.ID}]; len(holders) > 0 {
		isSame := s.same(c, holders[0]) || sameButForLayout(c.content, holders[0].content)
		if admits := c.given.filter(); !admits(holders[0]) || !isSame {
			return fail(codeNotPermitted,
				"Overwrite new schema with id %d is not permitted: the ID belongs to another schema", v.ID)
		}
		v.content = holders[0].content
	}
	if old := s.find(v.Subject, v.Version); old != nil && old.ID != v.ID {
		return fail(codeNotPermitted, "Version %d of subject %s already has the schema with id %d",
			v.Version, v.Subject, old.ID)
	}
	return nil
}

func (s *state) nextVersion(v *schemaValue, c *candidate, req schemaValue) error {
	next := s.nextContract(v.Subject, c.given)
	alias := s.configs[v.Subject].text("alias")
	switch {
	case req.ID > 0:
		return fail(codeNotPermitted, "Subject %s is not in import mode, so the request cannot choose an id", v.Subject)
	case req.Version > 0 && req.Version != v.Version:
		return fail(codeInvalidSchema, "Invalid version %d: the next version of subject %s is %d",
			req.Version, v.Subject, v.Version)
	case next.key().rules != s.nextContract(v.Subject, contract{}).key().rules:
		return fail(codeUnsupported, "A new or changed ruleSet is not supported, except in import mode. "+
			"Without one, the version has the rules of the previous version and of the config")
	case alias != "": // a version of its own would have neither the history nor the rules of the other subject
		return fail(codeUnsupported, "Subject %s is an alias, which is not supported: register under %s, or "+
			"delete the config of %[1]s", v.Subject, alias)
	}
	if err := s.validate(v.Subject, c); err != nil {
		return err
	}
	previous := visible(s.subjects[v.Subject], false)
	if messages := s.incompatibilities(v.Subject, c, previous); len(messages) > 0 {
		return fail(codeIncompatible,
			"Schema being registered is incompatible with an earlier schema for subject %q, details: [%s]",
			v.Subject, strings.Join(messages, ", "))
	}
	if req.Version != 0 || next.property(versionProperty) != "" {
		next = next.withVersion(strconv.Itoa(v.Version))
	}
	v.ID = max(s.highestID[contextOf(v.Subject)]+1, s.firstID)
	v.content = c.with(next)
	if first := s.firstWith(c, next.key()); first != nil {
		v.ID = first.ID
		v.content = first.content
	}
	return nil
}

const levels = "NONE, BACKWARD, BACKWARD_TRANSITIVE, FORWARD, FORWARD_TRANSITIVE, FULL, FULL_TRANSITIVE"

func validLevel(level string) bool { return slices.Contains(strings.Split(levels, ", "), level) }

// inGroup returns the versions that a candidate must be compatible with. The setting compatibilityGroup
// names a metadata property, and versions with another value of it do not count.
func (s *state) inGroup(subject string, c *candidate, versions []*version) []*version {
	property, _ := inherited(s.configs, subject, compatibilityGroup).(string)
	if property == "" {
		return versions
	}
	group := s.nextContract(subject, c.given).property(property)
	return slices.DeleteFunc(slices.Clone(versions), func(v *version) bool {
		return contractOf(v.content).property(property) != group
	})
}

// incompatibilities checks a candidate against earlier versions at the subject's level.
func (s *state) incompatibilities(subject string, c *candidate, previous []*version) []string {
	level := s.level(subject)
	direction, transitive := strings.CutSuffix(level, "_TRANSITIVE")
	if level == "NONE" {
		return nil
	}
	previous = s.inGroup(subject, c, previous)
	if !transitive {
		previous = previous[max(len(previous)-1, 0):]
	}
	for _, v := range slices.Backward(previous) {
		old, _, err := s.parse(subject, v.content)
		if err != nil {
			return []string{fmt.Sprintf("version %d cannot be parsed: %v", v.Version, err)}
		}
		var messages []string
		report := func(found []format.Incompatibility, roles string) {
			for _, i := range found {
				messages = append(messages, i.String())
			}
			if len(found) > 0 {
				messages = append(messages, roles)
			}
		}
		if direction != "FORWARD" {
			report(c.parsed.CanRead(old), "{reader: 'new schema', writer: 'old schema'}")
		}
		if direction != "BACKWARD" {
			report(old.CanRead(c.parsed), "{reader: 'old schema', writer: 'new schema'}")
		}
		if len(messages) > 0 {
			return append(messages, fmt.Sprintf("{oldSchemaVersion: %d}", v.Version),
				fmt.Sprintf("{compatibility: '%s'}", level))
		}
	}
	return nil
}
