package web

import (
	"bytes"
	"io"
	"net/http"
	"net/url"
	"strings"

	"ottla.dev/ottla/internal/sys/intake"
)

const (
	maxFormBytes = 8 << 20
	// formMemory is what a form of any size may take. It is enough for a JSON record of 1 MiB.
	formMemory = 128 << 20

	// previewedForm is the field in which a preview carries the form that has led to it.
	previewedForm = "_form"

	// parsingFactor covers the copies of the body that Request.ParseForm makes.
	parsingFactor = 6
	// markupGrowth is what a page adds to a character that it escapes for HTML or for a URL.
	markupGrowth = 4
)

// formWeights allow for a value that a page decodes as JSON, or splits at commas or lines, and then shows twice.
func formWeights() intake.Weights {
	return intake.Weights{Bytes: 12, Objects: 600, Elements: 300, Members: 400, Lines: 600}
}

// readForm is Request.ParseForm within the limits of the ticket. Package url limits the number of fields.
func readForm(r *http.Request, ticket *intake.Ticket) error {
	body, err := ticket.ReadBody(r)
	if err != nil {
		return err
	}
	if err := ticket.Admit(r.Context(), parsingFactor*int64(len(body))); err != nil {
		return err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	if err := r.ParseForm(); err != nil {
		return err
	}
	outer, err := memoryOf(r.PostForm)
	if err != nil {
		return err
	}
	previewed, _ := url.ParseQuery(r.PostForm.Get(previewedForm)) // Change reports the error
	inner, err := memoryOf(previewed)
	if err != nil {
		return err
	}
	return ticket.Admit(r.Context(), max(outer, inner))
}

// memoryOf estimates the memory of a page that handles a form.
func memoryOf(form url.Values) (memory int64, _ error) {
	for name, values := range form {
		for _, text := range append([]string{name}, values...) {
			shape, err := intake.Scan(text)
			if err != nil {
				return 0, err
			}
			// A line break between quotes also starts a line, if the text is not JSON.
			shape.Lines = int64(strings.Count(text, "\n"))
			shape.Bytes += markupGrowth * countEscaped(text)
			memory += formWeights().Memory(shape)
		}
	}
	return memory, nil
}

// countEscaped counts the characters that HTML escapes and JSON does not, and the control characters.
func countEscaped(text string) (n int64) {
	for i := range len(text) {
		if c := text[i]; c == '"' || c == '\'' || c < ' ' {
			n++
		}
	}
	return n
}
