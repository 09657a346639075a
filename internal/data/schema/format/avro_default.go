package format

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
)

// CheckDefaults returns an error if the default of a field does not have the field's type. Like
// Apache Avro for Java, it accepts any string for an enum or a fixed. Dependencies are not checked.
func (a *Avro) CheckDefaults() error {
	check := defaultCheck{findings: &findings{}}
	seen := map[*Avro]bool{}
	for queue := []*Avro{a}; len(queue) > 0; queue = queue[1:] {
		t := queue[0]
		if t == nil || t.imported || seen[t] {
			continue
		}
		seen[t] = true
		queue = append(append(queue, t.Elem), t.Branches...)
		for _, f := range t.Fields {
			queue = append(queue, f.Type)
			if !f.HasDefault || check.fits(f.Type, f.Default) {
				continue
			}
			if check.exhausted {
				return errors.New("the defaults are recursive or too complex to check")
			}
			return fmt.Errorf("invalid default for field %s of %s: %.100s is not a valid %s",
				f.Name, t.Name, treeText(f.Default), f.Type.Type)
		}
	}
	return nil
}

type defaultCheck struct {
	*findings
	symbols bool // the default of an enum must be one of its symbols
}

// fits reports whether a default has a type. That of a union may have the type of any branch.
func (c defaultCheck) fits(a *Avro, value any) bool {
	c.depth++
	defer func() { c.depth-- }()
	if !c.spend(1) {
		return false
	}
	if a.Type == "union" {
		return slices.ContainsFunc(a.Branches, func(b *Avro) bool { return c.fits(b, value) })
	}
	floating := a.Type == "float" || a.Type == "double"
	switch v := value.(type) {
	case bool:
		return a.Type == "boolean"
	case json.Number:
		n, err := v.Int64()
		return floating || err == nil && (a.Type == "long" || a.Type == "int" && n == int64(int32(n)))
	case string:
		if floating { // such as "NaN"
			_, err := strconv.ParseFloat(v, 64)
			return err == nil
		}
		return a.Type == "string" || a.Type == "bytes" || a.Type == "fixed" ||
			a.Type == "enum" && (!c.symbols || slices.Contains(a.Symbols, v))
	case []any:
		return a.Type == "array" && !slices.ContainsFunc(v, func(e any) bool { return !c.fits(a.Elem, e) })
	case Object:
		if a.Type == "map" {
			return !slices.ContainsFunc(v, func(m Member) bool { return !c.fits(a.Elem, m.Value) })
		}
		return a.Type == "record" && !slices.ContainsFunc(a.Fields, func(f AvroField) bool {
			c.spend(len(v) / 16)
			if member, ok := v.Lookup(f.Name); ok {
				return !c.fits(f.Type, member)
			}
			return !f.HasDefault || !c.fits(f.Type, f.Default)
		})
	}
	return a.Type == "null"
}
