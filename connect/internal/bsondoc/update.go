package bsondoc

import (
	"slices"
	"strconv"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
)

// maxArrayGrowth bounds the nulls that an update can add to an array, as MongoDB does.
const maxArrayGrowth = 1_500_000

// removed is the result of an edit that removes a field.
type removed struct{}

// Member returns a field of a struct, or of the map that it becomes in JSON without a schema.
func Member(object any, name string) any {
	if members, isMap := object.(connect.Map); isMap {
		value, _ := members.Get(name)
		return value
	}
	fields, _ := object.(*connect.Struct)
	return fields.Get(name)
}

// UpdatedFields returns the new values in the updateDescription of one of Debezium's change events.
func UpdatedFields(description any) (bson.D, error) {
	text, isText := Member(description, "updatedFields").(string)
	if !isText {
		return bson.D{}, nil
	}
	return Parse(text)
}

// ApplyUpdate returns the document that results from an update of before, which it may modify. updated is the result
// of UpdatedFields. The names in a description are paths, such as items.0.price.
func ApplyUpdate(before, updated bson.D, description any) bson.D {
	var doc any = before
	edit := func(path string, change func(old any) any) { doc = editAt(doc, strings.Split(path, "."), change) }

	truncated, _ := Member(description, "truncatedArrays").([]any)
	for _, element := range truncated {
		path, _ := Member(element, "field").(string)
		size, _ := integer(Member(element, "size"))
		edit(path, func(old any) any {
			if array, ok := old.(bson.A); ok && size >= 0 && int(size) < len(array) {
				return array[:size]
			}
			return old
		})
	}
	paths, _ := Member(description, "removedFields").([]any)
	for _, element := range paths {
		path, _ := element.(string)
		edit(path, func(any) any { return removed{} })
	}
	for _, field := range updated {
		edit(field.Key, func(any) any { return field.Value })
	}
	return doc.(bson.D)
}

// editAt returns value with a change at a path. It may modify value.
func editAt(value any, path []string, change func(old any) any) any {
	if len(path) == 0 {
		return change(value)
	}
	if array, ok := value.(bson.A); ok {
		i, err := strconv.Atoi(path[0])
		if err != nil || i < 0 || i > len(array)+maxArrayGrowth {
			return array
		}
		if i >= len(array) {
			array = append(array, make(bson.A, i+1-len(array))...)
		}
		array[i] = editAt(array[i], path[1:], change)
		if _, isRemoved := array[i].(removed); isRemoved {
			array[i] = nil // an array keeps its length
		}
		return array
	}
	doc, _ := value.(bson.D)
	// A name can contain dots itself.
	length := len(path)
	for length > 1 && !Has(doc, strings.Join(path[:length], ".")) {
		length--
	}
	name := strings.Join(path[:length], ".")
	next := editAt(Get(doc, name), path[length:], change)
	if _, isRemoved := next.(removed); isRemoved {
		return slices.DeleteFunc(doc, func(e bson.E) bool { return e.Key == name })
	}
	return Set(doc, name, next)
}
