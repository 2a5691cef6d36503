// Command mkoverlay writes the overlay for exact replay to bin/replay, and prints the flag for the go command. Run it
// in the repository root.
package main

import (
	"fmt"
	"log"

	"phonond/scripts/harness/replay"
)

func main() {
	files, err := replay.Overlay(".")
	if err != nil {
		log.Print("running without exact replay: ", err)
	}
	flag, err := replay.Write("bin/replay", files)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(flag)
}
