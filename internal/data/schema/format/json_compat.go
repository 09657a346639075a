package format

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"

	js "github.com/santhosh-tekuri/jsonschema/v6"
)

// CanRead checks that this schema accepts every document that the writer's accepts. Where that
// cannot be shown keyword by keyword, it reports an incompatibility.
func (j *JSON) CanRead(writer Schema) []Incompatibility {
	w, ok := writer.(*JSON)
	if !ok {
		return otherType()
	}
	c := jsonComparison{anything: &js.Schema{}}
	c.compare(j.Compiled, w.Compiled, "#")
	return c.result()
}

type jsonPair struct {
	r, w *js.Schema
	own  bool // only r's own keywords, without $ref and allOf
}

type jsonComparison struct {
	findings
	assumed  assumptions[jsonPair]
	anything *js.Schema
}

func rejectsAll(s *js.Schema) bool { return s != nil && s.Bool != nil && !*s.Bool }

// conjuncts returns the schemas that a document must match in addition to s's own keywords.
func conjuncts(s *js.Schema) []*js.Schema {
	parts := append([]*js.Schema{s.Ref, s.RecursiveRef}, s.AllOf...)
	if s.DynamicRef != nil {
		parts = append(parts, s.DynamicRef.Ref)
	}
	return slices.DeleteFunc(parts, func(p *js.Schema) bool { return p == nil })
}

// compare takes nil for the schema that accepts everything.
func (c *jsonComparison) compare(r, w *js.Schema, at string) {
	if w = cmp.Or(w, c.anything); r == nil || rejectsAll(w) {
		return
	}
	c.assumed.once(&c.findings, jsonPair{r, w, false}, func() {
		for _, part := range conjuncts(r) {
			c.compare(part, w, at)
		}
		c.own(r, w, at)
	})
}

func (c *jsonComparison) accepts(r, w *js.Schema) bool {
	return c.passes(func() { c.compare(r, w, "") })
}

// own checks r's own keywords. It is enough that they accept one of the parts of w.
func (c *jsonComparison) own(r, w *js.Schema, at string) {
	ways := []func(){func() { c.keywords(r, w, at) }}
	for _, part := range conjuncts(w) {
		ways = append(ways, func() { c.own(r, part, at) })
	}
	for _, branches := range [][]*js.Schema{w.OneOf, w.AnyOf} {
		if len(branches) > 0 {
			ways = append(ways, func() {
				for _, b := range branches {
					c.own(r, b, at)
				}
			})
		}
	}
	c.assumed.once(&c.findings, jsonPair{r, w, true}, func() {
		if last := len(ways) - 1; !rejectsAll(w) && !slices.ContainsFunc(ways[:last], c.passes) {
			ways[last]()
		}
	})
}

func typesOf(s *js.Schema) []string {
	if s.Types == nil {
		return []string{"null", "boolean", "number", "string", "array", "object"}
	}
	return s.Types.ToStrings()
}

func (c *jsonComparison) keywords(r, w *js.Schema, at string) {
	if rejectsAll(r) {
		c.add("SCHEMA_NARROWED", at, "the reader accepts no value")
		return
	}
	c.alternatives(r.OneOf, w.OneOf, w, at)
	c.alternatives(r.AnyOf, slices.Concat(w.AnyOf, w.OneOf), w, at)
	c.conditions(r, w, at)
	allowed := enumOf(r)
	written := enumOf(w)
	if allowed != nil && (written == nil || len(c.missing(written, allowed)) > 0) {
		c.add("ENUM_ARRAY_NARROWED", at, "the reader's enum or const lacks values that the writer allows")
	}
	accepted := typesOf(r)
	for _, t := range typesOf(w) {
		if !slices.Contains(accepted, t) && (t != "integer" || !slices.Contains(accepted, "number")) {
			c.add("TYPE_NARROWED", at, "the reader does not accept the writer's type %s", t)
			return
		}
		switch t {
		case "integer", "number":
			c.numbers(r, w, at)
		case "string":
			c.counts("LENGTH", r.MinLength, w.MinLength, r.MaxLength, w.MaxLength, at)
			if r.Pattern != nil && (w.Pattern == nil || r.Pattern.String() != w.Pattern.String()) {
				c.add("PATTERN_CHANGED", at, "the reader has a pattern that the writer does not have")
			}
		case "array":
			c.arrays(r, w, at)
		case "object":
			c.objects(r, w, at)
		}
	}
}

// alternatives checks that the reader's branches accept w, or else each of w's branches.
func (c *jsonComparison) alternatives(readers, writers []*js.Schema, w *js.Schema, at string) {
	covered := func(w *js.Schema) bool {
		return slices.ContainsFunc(readers, func(r *js.Schema) bool { return c.spend(1) && c.accepts(r, w) })
	}
	if len(readers) == 0 {
		return
	}
	if len(writers) == 0 && len(typesOf(w)) > 1 {
		for _, t := range typesOf(w) {
			single := *w
			single.Types = new(js.Types)
			single.Types.Add(t)
			writers = append(writers, &single)
		}
	}
	if (len(writers) == 0 || slices.ContainsFunc(writers, func(b *js.Schema) bool { return !covered(b) })) &&
		!covered(w) {
		c.add("COMBINED_TYPE_SUBSCHEMAS_CHANGED",
			at, "no branch of the reader's oneOf or anyOf accepts what the writer allows")
	}
}

// conditions checks the keywords that are compatible only if they are unchanged or removed.
func (c *jsonComparison) conditions(r, w *js.Schema, at string) {
	same := func(a, b *js.Schema) bool { return c.accepts(a, b) && c.accepts(b, a) }
	if r.Not != nil && (w.Not == nil || !c.accepts(w.Not, r.Not)) {
		c.add("NOT_TYPE_EXTENDED", at, "the reader's not excludes more than the writer's")
	}
	if r.If != nil && (!same(r.If, w.If) || !c.accepts(r.Then, w.Then) || !c.accepts(r.Else, w.Else)) {
		c.add("CONDITION_CHANGED", at, "the reader's if, then or else is stricter than the writer's")
	}
	c.compare(r.UnevaluatedProperties, w.UnevaluatedProperties, at+"/unevaluatedProperties")
	c.compare(r.UnevaluatedItems, w.UnevaluatedItems, at+"/unevaluatedItems")
}

func enumOf(s *js.Schema) (texts []string) {
	var values []any
	if s.Const != nil {
		values = []any{*s.Const}
	} else if s.Enum != nil {
		values = s.Enum.Values
	}
	for _, v := range values {
		text, _ := json.Marshal(v) // it was decoded from JSON
		texts = append(texts, string(text))
	}
	return texts
}

func (c *jsonComparison) counts(what string, rMin, wMin, rMax, wMax *int, at string) {
	if rMin != nil && *rMin > *cmp.Or(wMin, new(0)) {
		c.add("MIN_"+what+"_INCREASED", at, "the reader's minimum of %d is above the writer's", *rMin)
	}
	if rMax != nil && (wMax == nil || *rMax < *wMax) {
		c.add("MAX_"+what+"_DECREASED", at, "the reader's maximum of %d is below the writer's", *rMax)
	}
}

func (c *jsonComparison) numbers(r, w *js.Schema, at string) {
	// sign is 1 for upper bounds and -1 for lower bounds.
	bound := func(kind string, sign int, rIn, rEx, wIn, wEx *big.Rat) {
		within := func(w, r *big.Rat, margin int) bool { return w != nil && sign*r.Cmp(w) >= margin }
		if rIn != nil && !within(wIn, rIn, 0) && !within(wEx, rIn, 0) ||
			rEx != nil && !within(wIn, rEx, 1) && !within(wEx, rEx, 0) {
			c.add(kind, at, "the reader's range of numbers is narrower than the writer's")
		}
	}
	bound("MAXIMUM_DECREASED", 1, r.Maximum, r.ExclusiveMaximum, w.Maximum, w.ExclusiveMaximum)
	bound("MINIMUM_INCREASED", -1, r.Minimum, r.ExclusiveMinimum, w.Minimum, w.ExclusiveMinimum)
	if r.MultipleOf != nil && r.MultipleOf.Sign() != 0 &&
		(w.MultipleOf == nil || !new(big.Rat).Quo(w.MultipleOf, r.MultipleOf).IsInt()) {
		c.add("MULTIPLE_OF_CHANGED", at, "the reader's multipleOf does not divide the writer's")
	}
}

// asSchema converts a keyword that is absent, a bool or a schema.
func asSchema(v any) *js.Schema {
	if v == false {
		return &js.Schema{Bool: new(false)}
	}
	s, _ := v.(*js.Schema)
	return s
}

// itemsOf returns the schemas of an array's first elements, and then that of all others.
func itemsOf(s *js.Schema) []*js.Schema {
	if tuple, ok := s.Items.([]*js.Schema); ok {
		return append(slices.Clip(tuple), asSchema(s.AdditionalItems))
	}
	return append(slices.Clip(s.PrefixItems), cmp.Or(s.Items2020, asSchema(s.Items)))
}

func (c *jsonComparison) arrays(r, w *js.Schema, at string) {
	c.counts("ITEMS", r.MinItems, w.MinItems, r.MaxItems, w.MaxItems, at)
	if r.UniqueItems && !w.UniqueItems {
		c.add("UNIQUE_ITEMS_ADDED", at, "the reader requires unique items and the writer does not")
	}
	if r.Contains != nil {
		c.counts("CONTAINS", r.MinContains, w.MinContains, r.MaxContains, w.MaxContains, at)
		c.compare(r.Contains, w.Contains, at+"/contains")
	}
	readers := itemsOf(r)
	writers := itemsOf(w)
	for i := range max(len(readers), len(writers)) {
		c.compare(readers[min(i, len(readers)-1)], writers[min(i, len(writers)-1)], at+"/items")
	}
}

func patternsOf(s *js.Schema) []js.Regexp {
	return slices.SortedFunc(maps.Keys(s.PatternProperties), func(a, b js.Regexp) int {
		return cmp.Compare(a.String(), b.String())
	})
}

// propertyOf returns the schema that applies to a property.
func (c *jsonComparison) propertyOf(s *js.Schema, name string) *js.Schema {
	if p := s.Properties[name]; p != nil || !c.spend(1+len(s.PatternProperties)) {
		return p
	}
	for _, pattern := range patternsOf(s) {
		if pattern.MatchString(name) {
			return s.PatternProperties[pattern]
		}
	}
	return asSchema(s.AdditionalProperties)
}

func (c *jsonComparison) objects(r, w *js.Schema, at string) {
	if !c.spend(len(r.Properties) + len(w.Properties) + len(r.PatternProperties)*len(w.PatternProperties)) {
		return
	}
	c.counts("PROPERTIES", r.MinProperties, w.MinProperties, r.MaxProperties, w.MaxProperties, at)
	c.compare(r.PropertyNames, w.PropertyNames, at+"/propertyNames")
	for _, name := range c.missing(r.Required, w.Required) {
		if p := r.Properties[name]; p == nil || p.Default == nil {
			c.add("REQUIRED_ATTRIBUTE_ADDED", at+"/required",
				"the reader requires the property %s, which has no default, and the writer does not", name)
		}
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(r.Properties)), maps.Keys(w.Properties))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		rp := c.propertyOf(r, name)
		wp := c.propertyOf(w, name)
		here := at + "/properties/" + name
		switch {
		case wp == nil && !c.accepts(rp, nil):
			c.add("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
				here, "the writer allows any value for this property, because its additionalProperties is not false")
		case rejectsAll(rp) && !rejectsAll(wp):
			c.add("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", here, "the reader does not allow this property")
		default:
			c.compare(rp, wp, here)
		}
	}
	c.otherProperties(r, w, at)
	c.dependencies(r, w, at)
}

func (c *jsonComparison) otherProperties(r, w *js.Schema, at string) {
	if rest := asSchema(r.AdditionalProperties); rejectsAll(rest) && !rejectsAll(asSchema(w.AdditionalProperties)) {
		c.add("ADDITIONAL_PROPERTIES_REMOVED", at, "the writer allows additional properties and the reader does not")
	} else {
		c.compare(rest, asSchema(w.AdditionalProperties), at+"/additionalProperties")
	}
	under := func(s *js.Schema, pattern js.Regexp) *js.Schema {
		for p, schema := range s.PatternProperties {
			if p.String() == pattern.String() {
				return schema
			}
		}
		return asSchema(s.AdditionalProperties)
	}
	for _, p := range slices.Concat(patternsOf(r), patternsOf(w)) {
		if c.spend(len(r.PatternProperties) + len(w.PatternProperties)) {
			c.compare(under(r, p), under(w, p), fmt.Sprintf("%s/patternProperties/%s", at, p))
		}
	}
}

func (c *jsonComparison) dependencies(r, w *js.Schema, at string) {
	check := func(name string, reader, writer any) {
		if schema, ok := reader.(*js.Schema); ok {
			c.compare(schema, asSchema(writer), at+"/dependencies/"+name)
			return
		}
		required, _ := reader.([]string)
		if given, _ := writer.([]string); len(c.missing(required, given)) > 0 {
			c.add("DEPENDENCY_ARRAY_EXTENDED",
				at+"/dependencies/"+name, "the reader requires more properties with this one than the writer")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.Dependencies)) {
		check(name, r.Dependencies[name], w.Dependencies[name])
	}
	for _, name := range slices.Sorted(maps.Keys(r.DependentRequired)) {
		check(name, r.DependentRequired[name], w.DependentRequired[name])
	}
	for _, name := range slices.Sorted(maps.Keys(r.DependentSchemas)) {
		check(name, r.DependentSchemas[name], w.DependentSchemas[name])
	}
}
