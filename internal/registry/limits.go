package registry

import (
	"cmp"
	"encoding/json"
	"net/http"

	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/sys/intake"
)

const (
	// defaultMaxBytes is the default of kafkastore.max.request.size.
	defaultMaxBytes = 1 << 20
	// requestFactor lets a request be larger than its record: it may have white space that is not stored.
	requestFactor = 2
)

func (s settings) limits() intake.Limits {
	size := requestFactor * int64(s.maxBytes)
	return intake.Limits{
		Size: size,
		// A lower kafkastore.max.request.size must not reject a schema that fits into a record.
		Memory: intake.Ratio * max(size, requestFactor*defaultMaxBytes),
		Hint:   "kafkastore.max.request.size raises the limit",
	}
}

// bodyWeights allow for the metadata, the rules and the configs, which are decoded to maps more than once.
func bodyWeights() intake.Weights {
	return intake.Weights{Bytes: 8, Objects: 1200, Elements: 200, Members: 400}
}

// readBody reads the body of a request, and reserves the memory for it and for the schema in it.
func readBody(req *http.Request, ticket *intake.Ticket) ([]byte, error) {
	body, err := ticket.ReadJSON(req, bodyWeights())
	if err != nil || len(body) == 0 {
		return body, err
	}
	var c struct {
		Type   string `json:"schemaType"`
		Schema string `json:"schema"`
	}
	_ = json.Unmarshal(body, &c)  // the endpoint reports the error
	shape, _ := intake.Scan(body) // it has passed once
	memory := bodyWeights().Memory(shape) + format.Memory(cmp.Or(c.Type, format.TypeAvro), c.Schema)
	return body, ticket.Admit(req.Context(), memory)
}
