package migrations_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"

	"go.mongodb.org/mongo-driver/v2/bson"
)

var hexID = regexp.MustCompile(`[0-9a-f]{24}`)

// searchSink returns the target in OpenSearch, whose server all waves share. The type of a field in an index cannot
// change, so some migrations must fail the task, and each table has its own connector.
func (h *history) searchSink() target {
	server := *h.wave.search
	server.TB = h.T
	problems := map[string]func(string, error) []string{}
	for _, table := range []string{migrated, bystander} {
		problems[table] = h.sink("search-"+table, map[string]string{
			"connector.class":              "io.aiven.kafka.connect.opensearch.OpensearchSinkConnector",
			"connection.url":               server.URL,
			"behavior.on.null.values":      "delete",
			"behavior.on.version.conflict": "ignore",
		}, table)
	}
	return target{
		name: "OpenSearch sink",
		read: func(table string) (c copied, _ error) {
			var result struct {
				Hits struct {
					Hits []struct {
						ID     string          `json:"_id"`
						Source json.RawMessage `json:"_source"`
					}
				}
			}
			index := "/" + h.source.topic(table)
			err := server.Try("POST", index+"/_refresh", nil, nil)
			if err == nil {
				err = server.Try("POST", index+"/_search", map[string]int{"size": 10_000}, &result)
			}
			c.plain = h.hasDocuments()
			for _, hit := range result.Hits.Hits {
				if c.plain {
					c.rows = append(c.rows, row{"_id": hexID.FindString(hit.ID), documentColumn: string(hit.Source)})
				} else {
					c.rows = append(c.rows, rowOfJSON(hit.Source))
				}
			}
			return c, err
		},
		problems: func(table string, difference error) []string { return problems[table](table, difference) },
	}
}

// dropIndexes frees the server's memory for later waves.
func (w *wave) dropIndexes(prefix string) {
	if err := w.search.Try("DELETE", "/"+prefix+".*", nil, nil); err != nil {
		w.Error(err)
	}
}

func rowOfJSON(text []byte) (r row) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&r) // it is part of a valid response
	for name, value := range r {
		if number, isNumber := value.(json.Number); isNumber {
			if n, err := number.Int64(); err == nil {
				r[name] = n
			}
		}
	}
	return r
}

// plain returns a collection as a target without the types of BSON has it, with the ID apart from the document.
func (o *original) plain() *original {
	p := &original{key: "_id", kinds: map[string]kind{"_id": textKind, documentColumn: jsonKind}}
	for _, r := range o.rows {
		doc, _ := parseDocument(r[documentColumn].(string)) // the driver has written it
		id := plainValue(doc["_id"])
		delete(doc, "_id")
		text, _ := json.Marshal(plainValue(doc)) // it has only the types of JSON
		p.rows = append(p.rows, row{"_id": id, documentColumn: string(text)})
	}
	return p
}

func plainValue(value any) any {
	switch v := value.(type) {
	case bson.ObjectID:
		return v.Hex()
	case bson.DateTime:
		return canonicalTime(v.Time())
	case bson.Decimal128:
		return fmt.Sprint(v)
	case bson.D:
		fields := bson.M{}
		for _, field := range v {
			fields[field.Key] = plainValue(field.Value)
		}
		return fields
	case bson.M:
		fields := maps.Clone(v)
		for name, field := range v {
			fields[name] = plainValue(field)
		}
		return fields
	}
	return value
}
