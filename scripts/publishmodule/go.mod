module phonond/scripts/publishmodule

go 1.27.0

replace phonond => ../..

require (
	golang.org/x/mod v0.44.0
	phonond v0.0.0
)
