package logical

import (
	"strings"

	"ottla.dev/ottla/connect"
)

// Property decides which values a sink converts.
const Property = "ottla.value.conversion"

// The values of Property.
const (
	Auto = "auto" // the sink's choice
	All  = "all"
	Off  = "none" // as the Java connector writes them
)

// Define returns the definition of Property. doc says what a sink converts by default.
func Define(doc string) connect.Property {
	return connect.Property{
		Name:    Property,
		Default: Auto,
		Values:  []string{Auto, All, Off},
		Doc:     doc + " `none` writes the forms of the Java connector, which cannot hold values such as NaN.",
	}
}

// EarlierDefault keeps the documents of an existing connector in their forms.
func EarlierDefault() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: Property,
		Value:    Off,
		Applies: func(cfg connect.Config) bool {
			converter := cfg.Original()["value.converter"]
			isText := strings.HasSuffix(converter, "StringConverter") ||
				strings.HasSuffix(converter, "ByteArrayConverter")
			return !isText || cfg.Original()["transforms"] != ""
		},
		Risk: "decimals can be written in base64, and values such as NaN are changed",
	}
}
