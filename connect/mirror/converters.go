package mirror

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// The three connectors emit bytes. A worker's default converter, which is usually JsonConverter, would write them as
// base64, so the connectors have a default converter of their own.

const (
	bytesConverter           = "org.apache.kafka.connect.converters.ByteArrayConverter"
	workerConvertersProperty = "ottla.worker.converters"
)

func converterProperties() []string {
	return []string{"key.converter", "value.converter", "header.converter"}
}

func defaultConverter(cfg connect.Config) string {
	if cfg.Bool(workerConvertersProperty) {
		return ""
	}
	return bytesConverter
}

// earlierConverters keeps the format of the topics that an existing connector writes.
func earlierConverters() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: workerConvertersProperty,
		Value:    "true",
		Applies: func(cfg connect.Config) bool {
			return slices.ContainsFunc(converterProperties(), func(name string) bool {
				return cfg.Original()[name] == ""
			})
		},
		Risk: "the worker's converters may change the bytes of its records",
	}
}

// checkConverters warns about the converters that a config names, if they would change the bytes.
func (f *flow) checkConverters() (problems []connect.Problem) {
	for _, property := range converterProperties() {
		if class := f.Config.Original()[property]; class != "" && !strings.Contains(class, "ByteArray") {
			problems = append(problems, connect.Problem{
				Property: property,
				Warning:  true,
				Message:  "this converter changes the records; remove the property to copy their bytes",
			})
		}
	}
	return problems
}
