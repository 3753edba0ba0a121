module quorate/example

go 1.27.0
