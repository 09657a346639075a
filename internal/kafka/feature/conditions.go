package feature

// Values of ottlatag.Conditions in a DescribeLogDirs request. The response to either lists no directories, so that it
// needs no disk. An unknown value is ignored, because another client might use the tag number for its own purpose.
const (
	OfNode        = "node"        // asks for the broker's own report
	OfControllers = "controllers" // asks for the reports of the dedicated controllers, which clients cannot reach
)
