module quorate.example/quorate

go 1.27.0
