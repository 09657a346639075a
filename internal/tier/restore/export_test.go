package restore

import (
	"context"

	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/metadata/image"
)

// Rederive plans the new cluster again, as if the point had other metadata.
func (p *Plan) Rederive(ctx context.Context, old *image.Image) error {
	p.Old = old
	p.Partitions = nil
	return p.derive(ctx)
}

// HasFilter reports whether the converter has a filter for a kind.
func HasFilter(kind pseudotopic.Kind) bool { return new(converter).filter(kind) != nil }
