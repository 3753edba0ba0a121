module driver

go 1.27.0

require quorate.example/quorate v0.0.0

replace quorate.example/quorate => ../../../../../clients/go
