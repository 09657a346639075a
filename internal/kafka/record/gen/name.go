package main

import (
	"strings"
	"unicode"
)

// initialisms are the words that Go writes in capitals.
var initialisms = map[string]string{"Id": "ID", "Ids": "IDs", "Isr": "ISR", "Elr": "ELR", "Zk": "ZK"}

// words splits a CamelCase Kafka name into words: "TopicId" becomes Topic, Id.
func words(name string) (list []string) {
	start := 0
	for i, c := range name {
		if i > start && unicode.IsUpper(c) && !unicode.IsUpper(rune(name[i-1])) {
			list = append(list, name[start:i])
			start = i
		}
	}
	return append(list, name[start:])
}

// goName returns the Go name of a field.
func goName(name string) string {
	list := words(name)
	for i, w := range list {
		w = strings.ToUpper(w[:1]) + w[1:]
		if up, ok := initialisms[w]; ok {
			w = up
		}
		list[i] = w
	}
	return strings.Join(list, "")
}

// jsonName returns a field's name in Kafka's JSON format.
func jsonName(name string) string { return strings.ToLower(name[:1]) + name[1:] }

// enumName returns a record type's name in Kafka's tools, such as REGISTER_BROKER_RECORD.
func enumName(name string) string { return strings.ToUpper(strings.Join(words(name), "_")) }
